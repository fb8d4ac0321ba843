"""Defines the page that paginated queries return, and its maximum size."""

from dataclasses import dataclass
from typing import Generic, TypeVar

Item = TypeVar("Item")
Position = TypeVar("Position")

# gRPC clients accept 4 MiB by default. A page is measured by its stored rows, which are smaller than their messages, so
# it gets half of that.
PAGE_MAX_BYTES = 2 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Page(Generic[Item, Position]):
    """One page of a list.

    `next` is the position of the next page, or None at the end. `examined` is the number of rows read or, for a search,
    its cost.
    """

    items: list[Item]
    next: Position | None
    examined: int
