"""Masks a job's secrets in the error and output that an alert message quotes.

A message leaves the cluster for readers who may not see the job. `masking.py` knows only a process's own secrets, so
this module adds the values in the job's payload whose names suggest a secret, and well-known forms of credentials.
"""

import json
import re
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, unquote

from raftsched import masking

_SECRET_NAME = re.compile(
    r"pass(?:w(?:or)?d|phrase|(?![a-z]))|\B(?<!^OLD)pwd?$|-pwd?$|^pw$|secret|token|credential|webhook|auth$"
    r"|(?:api|access|private|[_-])key|(?-i:^KEY$)",
    re.IGNORECASE,
)
# A variable such as PGPASSFILE or TOKEN_FILE says only where a secret is.
_LOCATION_NAME = re.compile(r"(?:file|path|dir)$", re.IGNORECASE)
_SWITCH = re.compile(r"true|false|yes|no|on|off|[01]|\*+", re.IGNORECASE)
# Matches NAME=value, "name": "value" and --name value. The lookahead lets a value contain a further assignment.
_ASSIGNMENT = re.compile(
    r"""(?<![\w-])(?:(?P<option>--(?!no-|ask-)[\w-]{1,100}+)[ \t]++|(?P<name>[\w-]{1,100}+)(?:=|["'][ \t]*+:[ \t]*+))"""
    r"""(?=(?P<value>"[^"\n]{1,500}+"|'[^'\n]{1,500}+'|[^\s"'&;,|$`-][^\s"'&;,|]{0,500}+))"""
)
_ARGUMENTS = r"[^\n|;]{0,300}?"
_WORD = r"""["']?((?<=")[^"\n]{1,500}+|(?<=')[^'\n]{1,500}+|[^\s"';|]++)"""
# The first group of each form is the secret.
_FORMS = (
    re.compile(r"://[^\s:/@]{0,200}+:([^\s/]{1,500})@"),
    re.compile(r"(?i:\bauthorization[\"']?: *+[\"']?\w++ |\bbearer )([\w.~+/=-]{8,}+)"),
    re.compile(r"(?:hooks\.slack\.com/services|/api/webhooks)/([\w/-]++)"),
    re.compile(r"(?i:api-?key|-token): *+([\w.~+/=-]{8,}+)"),
    # The password options of common programs.
    re.compile(rf"\b(?:mysql|mariadb){_ARGUMENTS} -p{_WORD}"),
    re.compile(rf"\b(?:sshpass|mongo){_ARGUMENTS} -p *+{_WORD}"),
    re.compile(rf"\bredis-cli{_ARGUMENTS} -a ++{_WORD}"),
    re.compile(rf"\bcurl{_ARGUMENTS} (?:-[A-Za-z]{{0,9}}u|--user)[ =]*+[^\s:]{{1,200}}+:{_WORD}"),
    # The tokens of AWS, GitHub, GitLab, Slack and Stripe, and JSON Web Tokens.
    re.compile(r"\b(A[KS]IA[A-Z0-9]{16}|(?:gh[pousr]_|github_pat_|glpat-|xox[a-z]-|[rs]k_live_)[\w-]{10,}+)"),
    re.compile(r"(?<![\w-])(eyJ[\w-]{8,}+\.[\w-]++\.[\w-]++)"),
)
# A shorter secret is masked only as a whole word, because it may be a part of many others.
_DISTINCT_LENGTH = 6
# A shell worker cuts long output at any byte, which may be within a secret.
_CUT_WORD = re.compile(r"(?<=the end of its output:\n)\S+")


class Redactor:
    """Masks the secrets of one payload. Mask a text before truncating it, or half of a secret may remain."""

    def __init__(self, payload: bytes) -> None:
        self._secrets = set(_secrets_of(payload))

    def mask(self, text: str) -> str:
        secrets = self._secrets.union(_secrets_in(text))
        if secrets:
            text = _CUT_WORD.sub("…", text, count=1)
        # Everything is located before anything is replaced, because secrets may overlap.
        is_secret = bytearray(len(text))
        for spelling in {spelling for secret in secrets for spelling in _spellings(secret) if spelling in text}:
            pattern = re.escape(spelling)
            if len(spelling) < _DISTINCT_LENGTH:
                pattern = rf"(?<![^\W_]){pattern}(?![^\W_])"
            for found in re.finditer(pattern, text):
                is_secret[found.start() : found.end()] = b"\1" * len(spelling)
        kept = re.finditer(b"\0+|(\1+)", is_secret)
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
            if _is_secret(name, value):
                yield value
            yield from _secrets_in(value)


def _secrets_in(text: str) -> Iterator[str]:
    for found in _ASSIGNMENT.finditer(text):
        if _is_secret(found["option"] or found["name"], value := found["value"].strip("\"'")):
            yield value
    for form in _FORMS:
        yield from form.findall(text)


def _is_secret(name: str, value: str) -> bool:
    return bool(_SECRET_NAME.search(name)) and not _LOCATION_NAME.search(name) and not _SWITCH.fullmatch(value)


def _spellings(secret: str) -> Iterator[str]:
    """Yields each line of the secret, as it is and as URLs and JSON write it."""
    for line in filter(None, map(str.strip, secret.splitlines())):
        yield from (line, unquote(line), quote(line, safe="", errors="replace"), json.dumps(line)[1:-1])
