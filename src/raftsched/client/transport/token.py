"""Loads the bearer token with which a client or a worker authenticates to the nodes."""

import contextlib
import logging
import os
import re
import time
from functools import lru_cache
from pathlib import Path

from raftsched.client.errors import InvalidField, PermissionDenied, RaftschedError, Unauthenticated
from raftsched.client.transport import blocking
from raftsched.common import masking
from raftsched.common.saved_text import NotUtf8, token_lines

logger = logging.getLogger(__name__)

# In the command of a shell job, RAFTSCHED_TOKEN holds the fencing token, and this variable takes its place.
SHELL_JOB_VARIABLE = "RAFTSCHED_ACCESS_TOKEN"
_READ_EVERY_S = 1.0
_FILE_MAX_BYTES = 1 << 16

_Header = tuple[tuple[str, str], ...]


class TokenSource:
    """Provides the token for each call. Raises InvalidField for a malformed token or an unreadable file.

    If `token` is None, the token comes from RAFTSCHED_TOKEN, or else from the file RAFTSCHED_TOKEN_FILE. The file is
    reread once a second and after each refusal, so the token can be rotated without a restart or a failed call.
    """

    def __init__(self, token: str | None = None) -> None:
        self._path = ""
        # The last reload error, so that each error is logged once; empty after a successful reload.
        self._problem = ""
        self._read_s = time.monotonic()
        variable, path = _token_variable(), os.environ.get("RAFTSCHED_TOKEN_FILE", "")
        # `latest` is the metadata of the token that was read last.
        if token is not None:
            self.latest = _metadata(token, "token")
        elif text := os.environ.get(variable, "").strip():
            self.latest = _metadata(text, variable)
            if path:
                _warn_if_overridden(path, variable, self.latest)
        else:
            self._path = path
            self.latest = _read(path) if path else ()

    def metadata(self) -> _Header:
        """Returns the gRPC metadata for a call; empty if there is no token."""
        if self._path and time.monotonic() - self._read_s >= _READ_EVERY_S:
            self._reload()
        return self.latest

    def has_replacement(self, sent: _Header, error: RaftschedError) -> bool:
        """Whether `error` refuses the token `sent`, and the file now holds another, with which a retry may succeed."""
        if not self._path or not isinstance(error, Unauthenticated | PermissionDenied):
            return False
        self._reload()
        return self.latest != sent

    def _reload(self) -> None:
        self._read_s = time.monotonic()
        try:
            self.latest, self._problem = _read(self._path), ""
        except InvalidField as error:
            if str(error) != self._problem:
                logger.warning("the earlier token stays in use: %s", error)
            self._problem = str(error)


def _token_variable() -> str:
    """Returns the name of the variable that holds the access token."""
    is_number = re.fullmatch(r"[0-9]{1,20}", os.environ.get("RAFTSCHED_TOKEN", ""))
    return SHELL_JOB_VARIABLE if is_number and os.environ.get("RAFTSCHED_EXECUTION_ID") else "RAFTSCHED_TOKEN"


@lru_cache(maxsize=1)
def _warn_if_overridden(path: str, variable: str, used: _Header) -> None:
    """Warns unless the file holds the same token as the variable. The cache keeps further clients from repeating it."""
    with contextlib.suppress(InvalidField):
        if _read(path) == used:
            return
    logger.warning("RAFTSCHED_TOKEN_FILE is ignored, because %s is set too; unset one of them", variable)


def _read(path: str) -> _Header:
    field = "RAFTSCHED_TOKEN_FILE"
    try:
        with Path(os.path.expanduser(path)).open("rb") as file:
            lines = token_lines(file.read(_FILE_MAX_BYTES))
    except OSError as error:
        blocking.reraise_if_from_application(error)
        # The message omits the path, because it may really be a token that was put into the wrong variable.
        raise InvalidField(f"names a file that cannot be read: {error.strerror}", field=field) from None
    except NotUtf8:
        raise InvalidField(f"{path} is not UTF-8 text; save as UTF-8", field=field) from None
    words = [word for line in lines for word in line.split()]
    if len(words) != 1:
        found = "" if words else ", but the file is empty or has only comments"
        raise InvalidField(f"must name a file that holds one token and nothing else{found}", field=field)
    return _metadata(words[0], field)


def _metadata(token: str, field: str) -> _Header:
    if not isinstance(token, str) or not re.fullmatch(r"[!-~]{0,4096}", token := token.strip()):
        raise InvalidField("must hold a token: ASCII characters without spaces", field=field)
    masking.register(field, token)
    return (("authorization", f"Bearer {token}"),) if token else ()
