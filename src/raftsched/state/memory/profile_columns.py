"""The settings of many jobs or executions as arrays, so that a command needs no `Profile` object for each."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.records.feed_rows import Source

# The cached columns of one profile. Names are interned ids, and concurrency key 0 means none. `traits` is a position in
# this node's list of traits, so it must not influence anything that is stored.
PROFILE_COLUMNS = np.dtype(
    [
        (name, np.uint32)
        for name in (
            "traits",
            "namespace",
            "queue",
            "priority",
            "tenant",
            "handler",
            "concurrency_key",
            "concurrency_limit",
        )
    ]
)


@dataclass(frozen=True, slots=True, eq=False)
class Traits:
    """The subset of a profile's settings that rules check for a whole batch of executions at once.

    A batch may have thousands of profiles, but usually has few distinct traits. The catalog keeps one object for equal
    traits, so they compare and hash by identity. Do not keep one beyond the current command: the cache may be cleared.
    """

    source: Source
    queue: int
    handler: int
    has_concurrency_key: bool
    jitter_ms: int
    run_timeout_ms: int
    max_elapsed_ms: int
    start_deadline_ms: int
    pause_after_failures: int
    depends: bool


class ProfileColumns:
    """The profiles of a batch, with one item for each of its jobs or executions. `Catalog.columns` builds it.

    `columns["tenant"]` is one field of PROFILE_COLUMNS, as 64-bit integers. All other settings are in the traits.
    """

    def __init__(self, records: Records, all_traits: Sequence[Traits]) -> None:
        self._records = records
        self._all_traits = all_traits
        self._numbers = Counter(records["traits"].tolist())
        # The distinct traits in order of first appearance, each with its number of items.
        self.counts: Mapping[Traits, int] = {all_traits[number]: count for number, count in self._numbers.items()}

    def __len__(self) -> int:
        return len(self._records)

    def __getitem__(self, field: str) -> Ints:
        found: Ints = self._records[field].astype(np.int64)
        return found

    def take(self, positions: Ints) -> "ProfileColumns":
        return ProfileColumns(self._records.take(positions), self._all_traits)

    def each(self, value_of: Callable[[Traits], int]) -> Ints:
        """Returns `value_of` the traits of each item. It is called once for each key of `counts`, in that order."""
        values = arrays.ints([value_of(traits) for traits in self.counts])
        if len(values) == 1:
            return values.repeat(len(self))
        by_number = np.empty(len(self._all_traits), np.int64)
        by_number[list(self._numbers)] = values
        return by_number[self["traits"]]
