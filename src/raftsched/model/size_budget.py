"""Decides how much of the history the size budget removes, and in which order."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

# A payload or a result of this size is *large*: it takes as much as about twenty records.
LARGE_BYTES = 4 << 10
# The history keeps this share of the budget, whatever else fills the state. Removing it would not end a backlog.
HISTORY_PERCENT = 50
# An alarm announces the first eviction from this share on.
WARNING_PERCENT = 90


class Stage(NamedTuple):
    """A part of the history that is evicted oldest first, before the next part is touched."""

    large_only: bool
    spares_own_retention: bool


STAGES = tuple(Stage(large_only, spares) for spares in (True, False) for large_only in (True, False))


@dataclass(slots=True)
class StageSize:
    """An estimate of what a stage can remove now, and of what it can remove once that has reached the minimum age."""

    old_bytes: int = 0
    young_bytes: int = 0
    # How much of the estimate is extrapolated from the largest sample, which may be an outlier.
    doubtful_bytes: int = 0

    @property
    def total_bytes(self) -> int:
        return self.old_bytes + self.young_bytes


class Plan:
    """Works off one excess, stage by stage. It is complete when `stage` is None."""

    def __init__(self, sizes: Mapping[Stage, StageSize], excess_bytes: int, budget_bytes: int) -> None:
        # The current and the later stages, in order.
        self._sizes = dict(sizes)
        self._floor_bytes = budget_bytes * HISTORY_PERCENT // 100
        # The whole excess, and the part of it that the earlier stages have left.
        self._excess_bytes = self._left_bytes = excess_bytes
        # What all stages have freed, and what the current one has, in how many passes.
        self._all_freed_bytes = self._freed_bytes = self._passes = 0

    @property
    def stage(self) -> Stage | None:
        return next(iter(self._sizes)) if self._sizes and self.quota_bytes > 0 else None

    @property
    def quota_bytes(self) -> int:
        """How much more the current stage may remove."""
        current, *later = self._sizes.values()
        history_bytes = current.total_bytes + sum(one.total_bytes - one.doubtful_bytes for one in later)
        return min(self._left_bytes, history_bytes - self._floor_bytes) - self._freed_bytes

    @property
    def has_helped(self) -> bool:
        """Whether most of the excess is gone."""
        return 2 * self._all_freed_bytes >= self._excess_bytes

    def record(self, freed_bytes: int, *, is_exhausted: bool, done: bool) -> None:
        """Takes the result of a slice of the current stage; see `state.results.Evicted`."""
        stage, size = next(iter(self._sizes.items()))
        self._all_freed_bytes += freed_bytes
        self._freed_bytes += freed_bytes
        self._passes += done
        # The first pass may have begun in the middle of the history.
        is_empty = self._passes > 1
        # A whole pass can take minutes, so it is awaited only while most of the estimate is missing.
        if is_empty or (is_exhausted and not freed_bytes and 2 * self._freed_bytes >= size.old_bytes):
            # What this stage will remove later is no reason to touch the next one.
            self._left_bytes -= max(self._freed_bytes, 0 if is_empty else size.old_bytes) + size.young_bytes
            self._freed_bytes = self._passes = 0
            del self._sizes[stage]
