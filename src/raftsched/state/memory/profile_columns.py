"""The settings of many jobs or executions as arrays, so that a command needs no `Profile` object for each.

A *profile* is an interned set of job settings. It consists of a tenant, a concurrency key, and all other fields, which
many profiles share and which this module calls the *settings*.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from itertools import filterfalse
from operator import attrgetter

import numpy as np

from raftsched.state.memory import profiles
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Records
from raftsched.store.jobs import profile_rows
from raftsched.store.records.feed_rows import Source

# The cached columns of one profile. `settings` is a position in this node's SettingsTable, so it must not influence
# anything that is stored. The others are interned ids, and concurrency key 0 means none.
PROFILE_COLUMNS = np.dtype([("concurrency_key", np.uint32), ("tenant", np.uint32), ("settings", np.uint32)])
# The fields of `Profile` that SettingsTable has as arrays.
SETTINGS_COLUMNS = ("namespace", "queue", "priority", "handler", "concurrency_limit", "concurrency_rate", "fifo")
# Up to this many items, Python counts faster than NumPy.
_FEW_ITEMS = 128


@dataclass(slots=True, eq=False)
class Traits:
    """The subset of a profile's settings that rules check for a whole batch of executions at once.

    A batch may have thousands of profiles, but usually has few distinct traits. The catalog keeps one object for equal
    traits, so they compare and hash by identity. Do not keep one beyond the current command: the cache may be cleared.
    Like a `Profile`, it is immutable without being frozen.
    """

    source: Source
    queue: int
    handler: int
    has_concurrency_key: bool
    jitter_ms: int
    run_timeout_ms: int
    max_elapsed_ms: int
    start_deadline_ms: int
    at_most_once_grace_ms: int
    pause_after_failures: int
    retention_age_ms: int
    retention_executions: int
    depends: bool
    has_key: bool
    skips_overlap: bool
    fires_latest_only: bool
    runs_missed_ticks: bool
    fires_in_batches: bool
    catch_up_interval_ms: int


_trait_values = attrgetter(*(field.name for field in fields(Traits)))
_column_values = attrgetter(*SETTINGS_COLUMNS)


class SettingsTable:
    """The distinct settings that this node has decoded, numbered in the order in which it met them.

    Invariant: it only grows, so a number stays valid. `decoded` and each of `columns` have one item for each number.
    """

    def __init__(self) -> None:
        # Each of the settings as a profile with id 0, no tenant and no concurrency key.
        self.decoded: list[profiles.Profile] = []
        # The column "traits" has positions in `traits`.
        self.columns = {name: arrays.Growing(arrays.ints([])) for name in ("traits", *SETTINGS_COLUMNS)}
        self.traits: list[Traits] = []
        self._numbers: dict[bytes, int] = {}
        self._traits_numbers: dict[tuple[object, ...], int] = {}

    def numbers(self, settings_rows: Sequence[bytes]) -> list[int]:
        """Returns the number of each of these settings, and decodes those that are new."""
        if new := [*map(self._add, dict.fromkeys(filterfalse(self._numbers.__contains__, settings_rows)))]:
            for column, values in zip(self.columns.values(), np.array(new, np.int64).T, strict=True):
                column.extend(values)
        return [*map(self._numbers.__getitem__, settings_rows)]

    def _add(self, settings_row: bytes) -> tuple[int, ...]:
        """Decodes new settings, and returns their item of each of `columns`."""
        serialized = settings_row[profile_rows.SETTINGS.size :]
        settings = profiles.decode_profile(0, profile_rows.StoredProfile(settings_row, 0, 0, serialized))
        traits = self._traits_numbers.setdefault(values := _trait_values(settings), len(self.traits))
        if traits == len(self.traits):
            self.traits.append(Traits(*values))
        self._numbers[settings_row] = len(self.decoded)
        self.decoded.append(settings)
        return traits, *_column_values(settings)


class ProfileColumns:
    """The profiles of a batch, with one item for each of its jobs or executions. `Catalog.columns` builds it.

    `columns["tenant"]` is one of PROFILE_COLUMNS or SETTINGS_COLUMNS, as a new array of 64-bit integers. All other
    settings are in the traits.
    """

    def __init__(self, records: Records, table: SettingsTable) -> None:
        self._records = records
        self._table = table
        self._settings = records["settings"].astype(np.int64)
        # Positions in `SettingsTable.traits`: for each item, and for each key of `counts`.
        self._traits = table.columns["traits"].values[self._settings]
        self._traits_numbers, counts = _counts_in_order(self._traits)
        self._positions: Ints | None = None
        # The distinct traits in order of first appearance, each with its number of items.
        self.counts: Mapping[Traits, int] = dict(
            zip(map(table.traits.__getitem__, self._traits_numbers), counts, strict=True)
        )

    def __len__(self) -> int:
        return len(self._records)

    def __getitem__(self, field: str) -> Ints:
        shared = self._table.columns
        found: Ints = shared[field].values[self._settings] if field in shared else self._records[field].astype(np.int64)
        return found

    def take(self, positions: Ints) -> "ProfileColumns":
        return ProfileColumns(self._records.take(positions), self._table)

    def each(self, value_of: Callable[[Traits], int]) -> Ints:
        """Returns `value_of` the traits of each item. It is called once for each key of `counts`, in that order."""
        return arrays.ints([value_of(traits) for traits in self.counts]).take(self.positions())

    def positions(self) -> Ints:
        """Returns the position in `counts` of each item's traits. Do not change the array."""
        if len(self.counts) == 1:
            return np.zeros(len(self), np.int64)
        if self._positions is None:
            by_number = np.empty(len(self._table.traits), np.int64)
            by_number[self._traits_numbers] = arrays.id_range(0, len(self.counts))
            self._positions = by_number[self._traits]
        return self._positions

    def settings(self) -> list[profiles.Profile]:
        """Returns each item's settings as a `Profile`. Do not use its id, tenant, concurrency key or lane."""
        return [*map(self._table.decoded.__getitem__, self._settings.tolist())]


def _counts_in_order(numbers: Ints) -> tuple[list[int], Iterable[int]]:
    """Returns the distinct ones of these small numbers in order of first appearance, and how often each occurs."""
    if len(numbers) == 1:
        return [numbers.item()], [1]
    if len(numbers) <= _FEW_ITEMS:
        return [*(counted := Counter(numbers.tolist()))], counted.values()
    counts = np.bincount(numbers)
    firsts = arrays.filled(len(counts), len(numbers))
    np.minimum.at(firsts, numbers, arrays.id_range(0, len(numbers)))
    distinct = numbers[arrays.ascending(firsts[counts > 0])]
    return distinct.tolist(), counts[distinct].tolist()
