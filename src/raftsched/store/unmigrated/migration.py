"""Writes executions in a store that still has some outside execution blocks (executions.py).

No scan migrates them: an execution moves into an execution block when it next changes.
"""

from collections.abc import Sequence

from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.writing import Events, Executions
from raftsched.store.unmigrated.executions import UnmigratedReader, remove
from raftsched.store.writer import Writer


def open_executions(writer: Writer, events: Events) -> Executions:
    """Returns the writer of executions. Only a store that has unmigrated ones pays for looking for them."""
    return (_MigratingExecutions if UnmigratedReader(writer).has_any else Executions)(writer, events)


class _MigratingExecutions(Executions):
    def __init__(self, writer: Writer, events: Events) -> None:
        super().__init__(writer, events)
        # No execution with a higher id is unmigrated.
        self._newest_unmigrated = self._unmigrated.newest_until(keys.MAX_ID)

    def _replace(self, batch: ExecutionBatch, results: Sequence[bytes]) -> None:
        if moved := self._remove_unmigrated(batch.ids):
            self._create(moved, ())
        super()._replace(batch, results)

    def _remove(self, execution_keys: Sequence[bytes]) -> None:
        self.flush()
        self._remove_unmigrated(arrays.unpack(b"".join(execution_keys)))
        super()._remove(execution_keys)

    def _remove_unmigrated(self, ids: Ints) -> ExecutionBatch:
        """Removes and returns those of the executions that are in no execution block."""
        ids = ids[ids <= self._newest_unmigrated]
        return remove(self._writer, ids[self._pointers.in_pages(ids) == 0]) if len(ids) else ExecutionBatch.joined(())
