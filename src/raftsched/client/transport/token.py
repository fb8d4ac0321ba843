"""Loads the bearer token with which a client or a worker authenticates to the nodes."""

import os
import re
import time
from pathlib import Path

from raftsched.client.errors import InvalidField

_READ_EVERY_S = 1.0
_FILE_MAX_BYTES = 1 << 16


class TokenSource:
    """Provides the token for each call. Raises InvalidField for a malformed token or an unreadable file.

    If `token` is None, the token comes from RAFTSCHED_TOKEN, or else from the file RAFTSCHED_TOKEN_FILE. The file is
    reread at most once a second, so the token can be rotated without a restart.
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
        """Returns the gRPC metadata for a call; empty if there is no token."""
        if self._path and time.monotonic() - self._read_s >= _READ_EVERY_S:
            self._read_s = time.monotonic()
            try:
                self._metadata = self._read()
            except InvalidField:
                # The token file is unreadable or invalid, probably because it is being replaced. Keep using the last
                # token until the next read.
                return self._metadata
        return self._metadata

    def _read(self) -> tuple[tuple[str, str], ...]:
        field = "RAFTSCHED_TOKEN_FILE"
        try:
            with Path(self._path).expanduser().open(encoding="utf-8-sig", errors="replace") as file:
                lines = [line.split() for line in file.read(_FILE_MAX_BYTES).splitlines()]
        except OSError as error:
            # The message omits the path, because it may really be a token that was put into the wrong variable.
            raise InvalidField(f"names a file that cannot be read: {error.strerror}", field=field) from None
        words = [word for line in lines if line[:1] != ["#"] for word in line]
        if len(words) != 1:
            raise InvalidField("must name a file that holds one token and nothing else", field=field)
        return _metadata(words[0], field)


def _metadata(token: str, field: str) -> tuple[tuple[str, str], ...]:
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]{0,4096}", token := token.strip()):
        raise InvalidField("must hold a token: ASCII characters without spaces", field=field)
    return (("authorization", f"Bearer {token}"),) if token else ()
