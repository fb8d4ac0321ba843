"""The rows in the table `meta` that belong to the size budget."""

import struct
from collections.abc import Iterable
from typing import NamedTuple

from raftsched.model.retention import SizeBudget
from raftsched.model.size_budget import STAGES, Stage
from raftsched.store.environment import Reader
from raftsched.store.writer import Writer

# The budget that the cluster was created with: size_bytes u64, percent u64. Absent if it had none.
_INITIAL_BUDGET, _BUDGET = b"initial_budget", struct.Struct(">QQ")
# An EvictionRow for each stage; see `_key`. Absent before the stage's first Evict.
_EVICTION, _ROW = b"eviction", struct.Struct(">QQQ")
# The time u64 of the latest removal by a stage that does not spare own retentions.
_OWN_EVICTED = b"own_evicted"


class EvictionRow(NamedTuple):
    """The progress of a stage of eviction, which only Evict changes. Invariant: `revisit` <= `front`."""

    # The oldest execution that eviction has never examined.
    front: int = 0
    # The position of the repeated pass over the executions before `front`, which had to stay when they were examined.
    revisit: int = 0
    # The latest firing time of any evicted execution; 0 if there is none.
    evicted_until_ms: int = 0


def _key(stage: Stage) -> bytes:
    """The last stage has the bare key."""
    return _EVICTION + bytes(stage) if any(stage) else _EVICTION


def evicted_until_ms(reader: Reader, stages: Iterable[Stage] = STAGES) -> int:
    return max(progress(reader, stage).evicted_until_ms for stage in stages)


def is_shortened(reader: Reader, now_ms: int, default_age_ms: int, stages: Iterable[Stage] = STAGES) -> bool:
    """Whether these stages have shortened the history. Without further removals, that ends within the default age.

    A job's own retention may be longer than that age, so its removals count from when they happened.
    """
    own_ms = int.from_bytes(reader.get(reader.tables.meta, _OWN_EVICTED) or b"")
    latest_ms = max(own_ms, evicted_until_ms(reader, stages))
    return latest_ms > 0 and not 0 < default_age_ms <= now_ms - latest_ms


def put_own_evicted(writer: Writer, now_ms: int) -> None:
    writer.put(writer.tables.meta, _OWN_EVICTED, now_ms.to_bytes(8))


def progress(reader: Reader, stage: Stage) -> EvictionRow:
    value = reader.get(reader.tables.meta, _key(stage))
    return EvictionRow(*_ROW.unpack(value)) if value else EvictionRow()


def put_progress(writer: Writer, stage: Stage, row: EvictionRow) -> None:
    writer.put(writer.tables.meta, _key(stage), _ROW.pack(*row))


def initial_budget(reader: Reader) -> SizeBudget:
    value = reader.get(reader.tables.meta, _INITIAL_BUDGET)
    return SizeBudget(*_BUDGET.unpack(value)) if value else SizeBudget()


def put_initial_budget(writer: Writer, budget: SizeBudget) -> None:
    writer.put(writer.tables.meta, _INITIAL_BUDGET, _BUDGET.pack(*budget))
