"""Masks a job's secrets in the error and output that an alert message quotes.

A message leaves the cluster for readers who may not see the job. So the secrets in the job's payload are masked too,
and a secret that is recognized once is masked wherever it recurs.
"""

import json
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, unquote

from raftsched.common import masking, secret_forms

# A shorter secret is masked only as a whole word, because it may be a part of many others.
_DISTINCT_LENGTH = 6
# A shell worker cuts long output at any byte, which may be within a secret.
_CUT_WORD = re.compile(r"(?<=the end of its output:\n)\S+")
# Matches a terminal's colour and cursor sequences, control characters other than tab and newline, and the characters
# that reorder text.
_CONTROLS = re.compile(r"\x1b\[[0-?]*+[ -/]*+[@-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def plain(text: str) -> str:
    """Returns the text without a terminal's colours and other controls."""
    # A progress bar overwrites its line after a carriage return.
    return _CONTROLS.sub("", re.sub("\r\n?", "\n", text))


class Redactor:
    """Masks the secrets of one payload. Mask a text before truncating it, or half of a secret may remain."""

    def __init__(self, payload: bytes) -> None:
        self._secrets = set(_secrets_of(payload))

    def mask(self, text: str) -> str:
        # A colour may split a secret or its name, which a message would show joined again.
        text = plain(text)
        secrets = self._secrets.union(secret_forms.hinted_secrets_in(text))
        if secrets:
            text = _CUT_WORD.sub("…", text, count=1)
        # Everything is located before anything is replaced, because secrets may overlap.
        is_masked = bytearray(len(text))
        for spelling in {spelling for secret in secrets for spelling in _spellings(secret) if spelling in text}:
            pattern = re.escape(spelling)
            if len(spelling) < _DISTINCT_LENGTH:
                pattern = rf"(?<![^\W_]){pattern}(?![^\W_])"
            for found in re.finditer(pattern, text):
                is_masked[found.start() : found.end()] = b"\1" * len(spelling)
        kept = re.finditer(b"\0+|(\1+)", is_masked)
        return masking.mask_strong("".join(masking.MASK if run[1] else text[run.start() : run.end()] for run in kept))


def _secrets_of(payload: bytes) -> Iterator[str]:
    try:
        document = json.loads(payload, parse_int=str, parse_float=str)
    except (ValueError, RecursionError):
        document = payload.decode(errors="replace")
    waiting: list[tuple[str, Any]] = [("", document)]
    while waiting:
        name, value = waiting.pop()
        if isinstance(value, dict):
            waiting += value.items()
        elif isinstance(value, list):
            waiting += ((name, item) for item in value)
        elif isinstance(value, str):
            if secret_forms.has_hint(name, value):
                yield value
            yield from secret_forms.hinted_secrets_in(value)


def _spellings(secret: str) -> Iterator[str]:
    """Yields each line of the secret, as it is and as URLs and JSON write it."""
    for line in filter(None, map(str.strip, plain(secret).splitlines())):
        yield from (line, unquote(line), quote(line, safe="", errors="replace"), json.dumps(line)[1:-1])
