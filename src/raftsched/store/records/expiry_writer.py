"""Writes the checks of the expiry index, and the rows of a job that its check reads."""

from collections.abc import Sequence

from raftsched.store import id_columns, keys
from raftsched.store.records.expiry_rows import CHECK_KEY, Check, Timing
from raftsched.store.writer import Writer

# A check's row lists its subjects as 64-bit numbers, `Check.width` for each. A new row has at most this many numbers.
# That is a multiple of every width, so no subject is split, and it keeps the row within half an LMDB page.
_MOST_NUMBERS = 240


class ExpiryWriter:
    def __init__(self, writer: Writer) -> None:
        self._writer, self._tables = writer, writer.tables

    def add_check(self, timing: Timing, time_ms: int, kind: Check, numbers: Sequence[int]) -> None:
        writer, table, size = self._writer, self._tables.expiry, kind.width * keys.ID_BYTES
        for start in range(0, len(numbers), _MOST_NUMBERS):
            key = CHECK_KEY.pack(timing, time_ms, kind, numbers[start])
            value = id_columns.pack_ids(numbers[start : start + _MOST_NUMBERS])
            if (stored := writer.get(table, key)) is not None:
                value = b"".join(dict.fromkeys(id_columns.split(stored + value, size)))
            writer.put(table, key, value)

    def restart_count(self, packed_job: bytes) -> None:
        """Makes retention count the job's executions afresh."""
        self._writer.delete(self._tables.extras, keys.extra(packed_job, keys.EXTRA_RETENTION))

    def note_upstream_failed(self, packed_job: bytes, now_ms: int) -> None:
        self._writer.put(self._tables.extras, keys.extra(packed_job, keys.EXTRA_UPSTREAM_FAILED), keys.pack_id(now_ms))
