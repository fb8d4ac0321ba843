"""Writes executions in a store that still has some in the forms of levels 1 to 3.

No scan migrates them: an execution moves into an execution block when it next changes.
"""

from collections.abc import Sequence

from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.writing import Events, Executions
from raftsched.store.unmigrated.executions import GroupWriter
from raftsched.store.writer import Writer


class MigratingExecutions(Executions):
    earlier_type = GroupWriter

    def __init__(self, writer: Writer, events: Events) -> None:
        super().__init__(writer, events)
        self.earlier: GroupWriter = self.earlier_type(writer)
        # No execution with a higher id is in a form of levels 1 to 3.
        self._newest_earlier = self.earlier.newest_until(keys.MAX_ID)

    def _replace(self, batch: ExecutionBatch, results: Sequence[bytes]) -> None:
        if earlier := self._remove_earlier(batch.ids):
            self._create(earlier, ())
        super()._replace(batch, results)

    def _remove(self, execution_keys: Sequence[bytes]) -> None:
        self.flush()
        self._remove_earlier(arrays.unpack(b"".join(execution_keys)))
        super()._remove(execution_keys)

    def _remove_earlier(self, ids: Ints) -> ExecutionBatch:
        """Removes and returns those of the executions that are in a form of levels 1 to 3."""
        ids = ids[ids <= self._newest_earlier]
        return self.earlier.remove(ids[self._pointers.in_pages(ids) == 0]) if len(ids) else ExecutionBatch.joined(())


def groups_of(executions: Executions) -> GroupWriter:
    """Returns the writer that the commands of levels 1 to 3 use."""
    assert isinstance(executions, MigratingExecutions)
    return executions.earlier
