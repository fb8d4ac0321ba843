"""One page of a list, and the most bytes that a page holds."""

from dataclasses import dataclass
from typing import Generic, TypeVar

Item = TypeVar("Item")
Position = TypeVar("Position")

# A page stays below the 4 MiB that gRPC clients accept by default, with room for rows to grow as messages.
PAGE_MAX_BYTES = 2 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Page(Generic[Item, Position]):
    """`next` is the next page's start, None at the end. `examined` counts rows read, `size_bytes` the items' size."""

    items: list[Item]
    next: Position | None
    examined: int
    size_bytes: int
