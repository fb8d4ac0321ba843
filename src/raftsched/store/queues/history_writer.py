"""Writes the table `queue_history` (history_rows.py), and keeps it within its bounds."""

from raftsched.store.queues import history_rows
from raftsched.store.queues.history_rows import BUCKET_MS, Figures
from raftsched.store.writer import Writer

# Each new row deletes up to this many expired rows, so the table shrinks again after a busy day.
_MAX_REMOVED_PER_NEW_ROW = 8


class HistoryWriter:
    """The only writer of the table. It adds successes and failures to their rows once before each commit.

    Invariant: neither the rows nor the digest depend on when that happens. A row is created at once, and every other
    write is preceded by those of the buffered counts.
    """

    def __init__(self, writer: Writer) -> None:
        self._writer, self._table = writer, writer.tables.queue_history
        # The successes and failures that existing rows still lack, by the start of their bucket and their queue.
        self._buffered: dict[tuple[int, str], tuple[int, int]] = {}

    def count(self, now_ms: int, queue: str, succeeded: int, failed: int) -> None:
        """Adds outcomes to the current bucket."""
        if (place := (now_ms - now_ms % BUCKET_MS, queue)) in self._buffered:
            earlier_succeeded, earlier_failed = self._buffered[place]
            self._buffered[place] = earlier_succeeded + succeeded, earlier_failed + failed
        elif self._writer.get(self._table, key := history_rows.figures_key(*place)):
            self._buffered[place] = succeeded, failed
            self._writer.defer(self._write_buffered)
        else:
            self.put_new(now_ms, key, Figures(succeeded, failed).pack())

    def add(self, now_ms: int, bucket_ms: int, queue: str, figures: Figures) -> None:
        self._write_buffered()
        key = history_rows.figures_key(bucket_ms, queue)
        if before := self._writer.get(self._table, key):
            self._writer.put(self._table, key, Figures.unpack(before).plus(figures).pack())
        else:
            self.put_new(now_ms, key, figures.pack())

    def put_new(self, now_ms: int, key: bytes, value: bytes) -> None:
        """Writes a new row, and deletes a few rows that are too old or exceed the table's size limit.

        Rows in the future, which a rewind of the clock leaves behind, are deleted too.
        """
        self._write_buffered()
        writer, table = self._writer, self._table
        kept, is_full = history_rows.kept_buckets(now_ms), writer.entries(table) >= history_rows.MAX_ROWS
        for _ in range(_MAX_REMOVED_PER_NEW_ROW):
            cursor = writer.cursor(table)
            is_ahead = cursor.last() and history_rows.bucket_in(cursor.key()) > now_ms
            if not (is_ahead or (cursor.first() and (is_full or history_rows.bucket_in(cursor.key()) not in kept))):
                break
            writer.delete(table, cursor.key())
            is_full = False
        writer.put(table, key, value)

    def _write_buffered(self) -> None:
        if not self._buffered:
            return
        buffered, self._buffered = self._buffered, {}
        row_keys = [history_rows.figures_key(*place) for place in buffered]
        each = zip(self._writer.get_all(self._table, row_keys), buffered.values(), strict=True)
        values = [Figures.unpack(before).plus(Figures(*counts)).pack() for before, counts in each]
        with self._writer.uncounted():
            self._writer.put_many_noted(self._table, row_keys, values)
