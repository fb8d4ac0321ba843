"""Executions as arrays: the form in which commands read, change and write any number of them at once."""

from collections.abc import Mapping, Sequence

import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints, Mask, Records

# An execution's *record*: the fixed-size part of its row, with the same bytes. rows.py explains the fields.
RECORD = np.dtype(
    [
        ("job", ">i8"),
        ("previous", ">i8"),
        ("scheduled_for_ms", ">i8"),
        # The high byte is rows.EXECUTION_CAUSE: why the execution was created, and its flags. The other bytes are the
        # payload's size.
        ("cause_and_payload", ">u4"),
        ("profile", ">u4"),
        ("fired_ms", ">i8"),
        ("failures", ">u2"),
        ("suspicion", "u1"),
        ("lost_leases", "u1"),
        ("attempt", ">u2"),
        ("session", ">i8"),
        ("token", ">i8"),
        ("leased_ms", ">i8"),
        ("status", "u1"),
        ("started_ms", ">i8"),
        ("ended_ms", ">i8"),
    ]
)
assert RECORD.itemsize == rows.EXECUTION_BYTES
# The same bytes without fields, which NumPy copies much faster.
OPAQUE_RECORD = np.dtype((np.void, RECORD.itemsize))
_PAYLOAD_BITS = 24
# The fixed cost of `arrays.is_among`, in lookups of a dict.
_LOOKUPS_PER_SEARCH = 200


class ExecutionBatch:
    """Distinct executions in any order and any states. Treat it as immutable: each change returns a new batch.

    `batch["job"]` is one field of all executions, as 64-bit integers.
    """

    __slots__ = ("ids", "records", "tails")

    def __init__(self, ids: Ints, records: Records, tails: Mapping[int, bytes]) -> None:
        self.ids = ids
        # Parallel to `ids`, and contiguous in memory.
        self.records = records
        # By id: the *tail*, which is the part of the row after the record and holds the latest error. Executions
        # without a tail are absent.
        self.tails = tails

    @classmethod
    def new(
        cls,
        first: int,
        *,
        job: Ints,
        previous: Ints,
        scheduled_for_ms: Ints,
        payload_bytes: Ints,
        profile: Ints,
        fired_ms: int,
        cause: int = 0,
    ) -> "ExecutionBatch":
        """Returns PENDING executions with consecutive ids, from `first` on."""
        records = np.frombuffer(bytearray(job.size * RECORD.itemsize), RECORD)
        records["job"], records["previous"], records["scheduled_for_ms"] = job, previous, scheduled_for_ms
        records["cause_and_payload"], records["profile"] = payload_bytes | (cause << _PAYLOAD_BITS), profile
        records["fired_ms"], records["status"] = fired_ms, int(ExecutionState.PENDING)
        return cls(arrays.id_range(first, job.size), records, {})

    @classmethod
    def of_rows(cls, execution_keys: Sequence[bytes], execution_rows: Sequence[bytes]) -> "ExecutionBatch":
        ids, size, joined = arrays.unpack(b"".join(execution_keys)), RECORD.itemsize, b"".join(execution_rows)
        if len(joined) == size * len(ids):
            return cls(ids, np.frombuffer(joined, RECORD), {})
        each = zip(ids.tolist(), execution_rows, strict=True)
        tails = {execution: row[size:] for execution, row in each if len(row) > size}
        return cls(ids, np.frombuffer(b"".join([row[:size] for row in execution_rows]), RECORD), tails)

    @classmethod
    def joined(cls, parts: Sequence["ExecutionBatch"]) -> "ExecutionBatch":
        if len(parts) <= 1:
            return parts[0] if parts else cls.of_rows((), ())
        return cls(
            np.concatenate([part.ids for part in parts]),
            np.frombuffer(b"".join([part.records.tobytes() for part in parts]), RECORD),
            {execution: tail for part in parts for execution, tail in part.tails.items()},
        )

    def __len__(self) -> int:
        return self.ids.size

    def __getitem__(self, field: str) -> Ints:
        found: Ints = self.records[field].astype(np.int64)
        return found

    def first(self, field: str) -> int:
        """Returns a field of the first execution, for fields that all executions of a lease have in common."""
        found: int = self.records[field].item(0)
        return found

    @property
    def causes(self) -> Ints:
        """The byte rows.EXECUTION_CAUSE of each execution, with its flags."""
        return self["cause_and_payload"] >> _PAYLOAD_BITS

    @property
    def payload_bytes(self) -> Ints:
        return self["cause_and_payload"] & ((1 << _PAYLOAD_BITS) - 1)

    @property
    def has_tail(self) -> Mask:
        if not self.tails:
            return np.zeros(len(self), np.bool_)
        return arrays.is_among(self.ids, arrays.ints(list(self.tails)))

    def had_earlier_attempt(self, position: int) -> bool:
        """Whether a leased execution has had an attempt before this lease. Only such an attempt leaves it a tail."""
        return self.ids.item(position) in self.tails

    def take(self, positions: Ints) -> "ExecutionBatch":
        return self._with(self.ids[positions], self.records.take(positions))

    def part(self, start: int, stop: int) -> "ExecutionBatch":
        return (
            self if not start and stop >= self.ids.size else self._with(self.ids[start:stop], self.records[start:stop])
        )

    def _with(self, ids: Ints, records: Records) -> "ExecutionBatch":
        """Returns a batch of some of these executions."""
        if not (tails := self.tails):
            return ExecutionBatch(ids, records, tails)
        # Usually few executions have a tail, and arrays find them faster than a lookup of each id.
        is_sparse = _LOOKUPS_PER_SEARCH + 2 * len(tails) < len(ids)
        candidates = ids[arrays.is_among(ids, arrays.ints(list(tails)))] if is_sparse else ids
        return ExecutionBatch(ids, records, {one: tails[one] for one in candidates.tolist() if one in tails})

    def where(self, mask: Mask) -> "ExecutionBatch":
        return self.take(mask.nonzero()[0]) if False in mask.tobytes() else self

    def changed(self, *, tails: Mapping[int, bytes] | None = None, **fields: Ints | int) -> "ExecutionBatch":
        """Returns the executions with these fields replaced, each by an array or by one value for all."""
        records = np.frombuffer(np.frombuffer(self.records, OPAQUE_RECORD).copy(), RECORD)
        for field, values in fields.items():
            records[field] = values
        return ExecutionBatch(self.ids, records, self.tails if tails is None else tails)

    # --- for the rules that decide about one execution at a time ---

    def execution_keys(self) -> list[bytes]:
        return arrays.as_keys(self.ids)

    def packed_jobs(self) -> list[bytes]:
        return arrays.as_keys(self.records["job"])

    def rows(self) -> list[bytes]:
        found: list[bytes] = self.records.view(OPAQUE_RECORD).tolist()
        if not self.tails:
            return found
        return [row + self.tails.get(execution, b"") for execution, row in zip(self.ids.tolist(), found, strict=True)]

    def row(self, position: int) -> bytes:
        return self.records[position : position + 1].tobytes() + self.tails.get(self.ids.item(position), b"")

    def items(self) -> list[tuple[bytes, bytes]]:
        return list(zip(self.execution_keys(), self.rows(), strict=True))
