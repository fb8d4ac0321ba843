"""Writes the history of queues as levels 3 to 5 do: with each log entry."""

from raftsched.store.queues.history_rows import Figures, bucket_of
from raftsched.store.queues.history_writer import HistoryWriter


class HistoryWriterOfLevel5(HistoryWriter):
    def count(self, now_ms: int, queue: str, succeeded: int, failed: int) -> None:
        self.add(now_ms, bucket_of(now_ms), queue, Figures(succeeded, failed))
