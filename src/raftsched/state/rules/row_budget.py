"""Limits the work of one command whose items vary widely in cost.

The limit counts rows written, which is deterministic across replicas and roughly proportional to time. Code that reads
many rows adds them to the count, and code that reads large values adds their sizes to `Writer.read_bytes`. When the
budget is spent, a later command does the remaining work.
"""

from raftsched.store.writer import Writer

# Writing this many rows takes about 30 ms of CPU time.
MAX_ROWS = 3_000
# In the time of writing one row, a disk with 200 MB/s reads this much. So reading this much of a large value counts as
# a row, even if the value is cached.
BYTES_PER_ROW = 2_048


def work_rows(writer: Writer) -> int:
    """Returns the work of the current log entry so far, in rows."""
    return writer.written_rows + writer.read_bytes // BYTES_PER_ROW


class Budget:
    """An allowance of work, in rows, counted from the creation of the budget."""

    def __init__(self, writer: Writer, rows: int = MAX_ROWS) -> None:
        self._writer = writer
        self._spent_at = work_rows(writer) + rows

    @property
    def is_spent(self) -> bool:
        return work_rows(self._writer) >= self._spent_at
