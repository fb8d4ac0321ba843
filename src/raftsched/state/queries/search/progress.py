"""Defines the protocol of a search: a generator of progress reports, each with a cost and a position to resume from.

The caller thus decides how much work to do at once, even if matches are rare.
"""

from collections.abc import Iterable
from typing import Generic, NamedTuple

from raftsched.state.queries.pages import Page, Position

# The id and the row of a job or an execution.
Found = tuple[int, bytes]
# A scan that finds no match still yields a progress report after this much work. A cost of 1 is about a microsecond.
PROGRESS_COST = 40


class Progress(NamedTuple, Generic[Position]):
    """A scan's report. A new scan from `position` yields this report's match, if any, and all later matches."""

    position: Position
    # The cost since the previous progress report.
    cost: int
    found: Found | None = None


def take(scan: Iterable[Progress[Position]], *, limit: int, max_cost: int) -> Page[Found, Position]:
    """Collects up to `limit` matches for about `max_cost`; both must be at least 1.

    The page's `examined` is the cost.
    """
    items: list[Found] = []
    cost = 0
    following = None
    for progress in scan:
        if len(items) == limit or cost >= max_cost:
            following = progress.position
            break
        cost += progress.cost
        if progress.found is not None:
            items.append(progress.found)
    return Page(items, following, cost)
