"""Limits the work of one command whose items vary widely in cost.

The limit counts rows written, which is deterministic across replicas and roughly proportional to time. Code that reads
many rows adds them to the count. When the budget is spent, a later command does the remaining work.
"""

from raftsched.store.writer import Writer

# Writing this many rows takes about 30 ms of CPU time.
MAX_ROWS = 3_000


class Budget:
    """An allowance of row writes, counted from the creation of the budget."""

    def __init__(self, writer: Writer, rows: int = MAX_ROWS) -> None:
        self._writer = writer
        self._spent_at = writer.written_rows + rows

    @property
    def is_spent(self) -> bool:
        return self._writer.written_rows >= self._spent_at
