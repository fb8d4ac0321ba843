"""Decides when the leader leaves commands in its queue, so that those of several nodes share an entry.

The state machine merges the like commands of an entry, and so pays their fixed cost once. A busy node proposes again as
soon as its commands are applied. If the leader appended at once, the nodes would take turns, each with its own entry.
"""

from collections.abc import Set
from typing import NamedTuple

# However slowly the leader applies, it holds back only bulk commands for longer than this.
LONGEST_HOLD_S = 1.0


class Gathering(NamedTuple):
    """The entries that the leader has last appended together, by index, and their proposers."""

    indexes: range = range(0)
    proposers: Set[int] = frozenset()

    def holds(self, queued: Set[int], applied_index: int) -> bool:
        """Whether to append nothing yet. `queued` has the proposers of the waiting commands.

        The wait ends when the same nodes have proposed again, or the leader has applied these entries. A leader that is
        still behind with earlier entries does not hold up the others.
        """
        return applied_index + 1 in self.indexes and not self.proposers <= queued
