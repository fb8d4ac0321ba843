"""How much one command does at most, where an item of it may be little work or much.

Measured in rows written: a count that is the same on every replica, and near enough to the time that it takes. Reading
very much counts as rows too. A later command does the work that is left when the budget is spent.
"""

from raftsched.store.writer import Writer

# Some 30 ms of a core.
MAX_ROWS = 3_000


class Budget:
    """The rows that may be written from now on."""

    def __init__(self, writer: Writer, rows: int = MAX_ROWS) -> None:
        self._writer = writer
        self._spent_at = writer.written_rows + rows

    @property
    def is_spent(self) -> bool:
        return self._writer.written_rows >= self._spent_at
