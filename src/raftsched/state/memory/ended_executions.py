"""A batch of executions that have just ended, as it is passed to the rules that react to their end."""

from functools import cached_property

from raftsched.state.memory.catalog import Catalog
from raftsched.store import keys
from raftsched.store.executions.batch import ExecutionBatch


class EndedExecutions:
    """Executions that ended in one command. Most rules need only `traits` to see that they have nothing to do."""

    def __init__(self, catalog: Catalog, batch: ExecutionBatch, *, are_skipped: bool) -> None:
        self.batch = batch
        self.columns = catalog.columns(batch["profile"])
        # The number of executions by their *traits*: the job settings that rules check for a whole batch at once.
        self.traits = self.columns.counts
        # Whether they were cancelled before they started, and their occurrences are recorded as skipped. The metrics
        # then do not count them as finished.
        self.are_skipped = are_skipped

    @cached_property
    def profiles(self) -> frozenset[bytes]:
        """The 4-byte ids of the executions' profiles."""
        return frozenset(map(keys.pack_small_id, set(self.batch["profile"].tolist())))

    @cached_property
    def items(self) -> list[tuple[bytes, bytes]]:
        """The key and the row of each execution."""
        return self.batch.items()
