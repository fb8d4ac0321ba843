"""One page of a list, and the most bytes that a page holds."""

from dataclasses import dataclass
from typing import Generic, TypeVar

Item = TypeVar("Item")
Position = TypeVar("Position")

# What a page may hold: below the 4 MiB that gRPC clients accept unless told otherwise, with room for what a row
# takes more as a message.
PAGE_MAX_BYTES = 2 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Page(Generic[Item, Position]):
    """`next` is where the next page begins, None after the last one. `examined` counts the rows looked at, `size_bytes`
    what the items hold."""

    items: list[Item]
    next: Position | None
    examined: int
    size_bytes: int
