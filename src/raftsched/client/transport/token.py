"""The token that a client or a worker shows to the nodes."""

import os
import re
import time
from pathlib import Path

from raftsched.client.errors import InvalidField

_READ_EVERY_S = 1.0
_FILE_MAX_BYTES = 1 << 16


class TokenSource:
    """None stands for RAFTSCHED_TOKEN, or else for the file RAFTSCHED_TOKEN_FILE. Raises InvalidField.

    The file is read again while the program runs, so a token can be exchanged without a restart.
    """

    def __init__(self, token: str | None = None) -> None:
        self._path = ""
        self._read_s = time.monotonic()
        if token is not None:
            self._metadata = _metadata(token, "token")
        elif text := os.environ.get("RAFTSCHED_TOKEN", "").strip():
            self._metadata = _metadata(text, "RAFTSCHED_TOKEN")
        else:
            self._path = os.environ.get("RAFTSCHED_TOKEN_FILE", "")
            self._metadata = self._read() if self._path else ()

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """The metadata of a call; empty without a token."""
        if self._path and time.monotonic() - self._read_s >= _READ_EVERY_S:
            self._read_s = time.monotonic()
            try:
                self._metadata = self._read()
            except InvalidField:
                # The file is being replaced. The last token serves until the next look.
                return self._metadata
        return self._metadata

    def _read(self) -> tuple[tuple[str, str], ...]:
        field = "RAFTSCHED_TOKEN_FILE"
        try:
            with Path(self._path).expanduser().open(encoding="utf-8-sig", errors="replace") as file:
                lines = [line.split() for line in file.read(_FILE_MAX_BYTES).splitlines()]
        except OSError as error:
            # The path is left out, because it may be a token in the wrong variable.
            raise InvalidField(f"names a file that cannot be read: {error.strerror}", field=field) from None
        words = [word for line in lines if line[:1] != ["#"] for word in line]
        if len(words) != 1:
            raise InvalidField("must name a file that holds one token and nothing else", field=field)
        return _metadata(words[0], field)


def _metadata(token: str, field: str) -> tuple[tuple[str, str], ...]:
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]{0,4096}", token := token.strip()):
        raise InvalidField("must hold a token: ASCII characters without blanks", field=field)
    return (("authorization", f"Bearer {token}"),) if token else ()
