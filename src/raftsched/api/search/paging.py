"""Page sizes and page tokens for all list calls.

Pagination is by key, not by offset: a token has the position that the previous page reached. Rows that are added or
deleted between two pages therefore cause no other row to be repeated or skipped.
"""

import binascii
import struct
import zlib
from base64 import b64decode, urlsafe_b64encode
from enum import IntEnum, unique
from hashlib import blake2b
from typing import Protocol

from raftsched.model.errors import InvalidField
from raftsched.model.limits import PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX, PAGE_TOKEN_MAX_LENGTH

# A token's layout: version, Listing, digest of the scope (see Paging), position (two numbers), and then a CRC-32 of
# those. The CRC only detects typos. A token needs no signature: it only selects a position in a list that the caller
# may read anyway.
_TOKEN = struct.Struct(">BB8sQQ")
_CHECKSUM = struct.Struct(">I")
_VERSION = 1


@unique
class Listing(IntEnum):
    """Identifies the list that a token belongs to, so that a token from another list is rejected."""

    JOBS = 1
    EXECUTIONS = 2
    SKIPPED = 3
    DEAD_LETTERS = 4
    WORKFLOW = 5
    OCCURRENCES = 6
    LIMITS = 8
    NEWEST_JOBS = 11
    JOBS_BY_NEXT_RUN = 12
    NEWEST_DEAD_LETTERS = 13
    FAILURE_GROUPS = 14
    BULK_ACTIONS = 15
    BULK_PREVIEW = 16
    AUDIT = 17
    CALENDARS = 20
    QUEUES = 24
    WORKERS = 25
    CLOCK_CHANGES = 26
    HANDLER_STATS = 27
    BACKFILLS = 30
    SET_MEMBERS = 31
    WORKFLOWS = 90
    WORKFLOW_RUNS = 91
    WORKFLOW_RUN = 92
    ALERTS = 130
    HOST_JOBS = 140
    GRANTS = 160
    CHILDREN = 170
    JOURNAL = 171


class PagedRequest(Protocol):
    """The paging fields that every list request has."""

    page_size: int
    page_token: str


class Paging:
    """The size and starting position of the page that a request asks for. The constructor raises InvalidField.

    `scope` identifies what is listed, such as a serialized filter or a job id. A token is valid only with the same
    scope.
    """

    def __init__(self, request: PagedRequest, listing: Listing, scope: bytes = b"") -> None:
        self._listing, self._scope = listing, scope
        self.limit = page_size(request.page_size)
        # Some lists have positions of two numbers (`pair`), and others use only the first (`position`). Both are None
        # on the first page.
        self.pair = decode_token(request.page_token, listing, scope)
        self.position = self.pair[0] if self.pair else None

    def token(self, following: int | tuple[int, int] | None) -> str:
        """Returns the token for the page that starts at `following`, or "" if that is None because the list
        has ended.
        """
        if following is None:
            return ""
        pair = (following, 0) if isinstance(following, int) else following
        return encode_token(self._listing, self._scope, *pair)


def page_size(requested: int) -> int:
    """Returns the requested page size, or the default for 0. Raises InvalidField above the maximum."""
    if requested > PAGE_SIZE_MAX:
        raise InvalidField(f"At most {PAGE_SIZE_MAX} items a page.", field="page_size", limit=str(PAGE_SIZE_MAX))
    return requested or PAGE_SIZE_DEFAULT


def encode_token(listing: Listing, scope: bytes, position: int, second: int = 0) -> str:
    """Returns the token for a numeric position in a list. See Paging for `scope`."""
    data = _TOKEN.pack(_VERSION, listing, _digest(scope), position, second)
    return urlsafe_b64encode(data + _CHECKSUM.pack(zlib.crc32(data))).rstrip(b"=").decode()


def decode_token(token: str, listing: Listing, scope: bytes) -> tuple[int, int] | None:
    """Returns the position in a token, or None for an empty token. Raises InvalidField for a token of another list."""
    if not token:
        return None
    data = _checked(token)
    version, kind, digest, position, second = _TOKEN.unpack(data)
    if version != _VERSION:
        raise InvalidField("The token comes from another version of this server.", field="page_token")
    if kind != listing or digest != _digest(scope):
        raise InvalidField("The token belongs to another list; only page_size may differ.", field="page_token")
    return position, second


def encode_text_token(listing: Listing, scope: bytes, position: str) -> str:
    """Returns the token for a list that is ordered by name, where the position is the last name."""
    return encode_token(listing, scope, 0) + "." + urlsafe_b64encode(position.encode()).rstrip(b"=").decode()


def decode_text_token(token: str, listing: Listing, scope: bytes) -> str:
    """Returns the name in a token from `encode_text_token`, or "" for an empty token. Raises InvalidField."""
    if not token:
        return ""
    head, _, tail = token.partition(".")
    decode_token(head or token, listing, scope)
    try:
        return b64decode(tail + "=" * (-len(tail) % 4), altchars=b"-_", validate=True).decode()
    except ValueError:
        raise InvalidField("The page token does not come from an earlier response.", field="page_token") from None


def _checked(token: str) -> bytes:
    broken = InvalidField("The page token does not come from an earlier response.", field="page_token")
    if len(token) > PAGE_TOKEN_MAX_LENGTH or not token.isascii():
        raise broken
    try:
        raw = b64decode(token + "=" * (-len(token) % 4), altchars=b"-_", validate=True)
    except binascii.Error:
        raise broken from None
    data, checksum = raw[: _TOKEN.size], raw[_TOKEN.size :]
    if len(data) != _TOKEN.size or checksum != _CHECKSUM.pack(zlib.crc32(data)):
        raise broken
    return data


def _digest(scope: bytes) -> bytes:
    return blake2b(scope, digest_size=8).digest()
