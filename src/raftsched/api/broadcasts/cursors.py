"""A reader's position in the broadcasts of every node, and its text form, which is opaque to clients."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from raftsched.model.errors import InvalidField

_NUMBER = "[0-9a-f]{1,16}"
_CURSOR = re.compile(rf"{_NUMBER}(_{_NUMBER}\.{_NUMBER}\.{_NUMBER}\.[01]){{1,1000}}")


class OriginId(NamedTuple):
    """The process that has numbered a broadcast. A node draws a random incarnation at each start."""

    node: int
    incarnation: int


class Position(NamedTuple):
    # The reader is done with the origin's broadcasts up to this number.
    sequence: int
    # Whether the reader has been told that the origin has ended, and may have taken broadcasts with it.
    knows_end: bool


class Cursor(NamedTuple):
    # The wall time of the reader's first call. It decides where the reader begins in an origin without a position.
    since_ms: int
    positions: Mapping[OriginId, Position]

    def __str__(self) -> str:
        parts = [f"{n:x}.{i:x}.{sequence:x}.{knows_end:d}" for (n, i), (sequence, knows_end) in self.positions.items()]
        return "_".join([f"{self.since_ms:x}", *parts])


def parse_cursor(text: str) -> Cursor:
    """Raises InvalidField."""
    if not _CURSOR.fullmatch(text):
        raise InvalidField("must be the cursor of an earlier response, or empty to begin now", field="cursor")
    since, *parts = text.split("_")
    positions = {}
    for part in parts:
        node, incarnation, sequence, knows_end = (int(number, 16) for number in part.split("."))
        positions[OriginId(node, incarnation)] = Position(sequence, bool(knows_end))
    return Cursor(int(since, 16), positions)
