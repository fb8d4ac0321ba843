"""Puts executions that have become PENDING into their ready queues, from level 4 on."""

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.store import arrays
from raftsched.store.executions.batch import ExecutionBatch

# The most executions that one command moves out of each ready queue of an earlier level.
MIGRATED_AT_ONCE = 2_000


def make_ready(context: ApplyContext, batch: ExecutionBatch) -> None:
    if len(batch) and not np.count_nonzero(batch.records["suspicion"] > 0):
        context.ready.add(batch.ids, batch["profile"])
        return
    for suspicion, positions in arrays.positions_by_value(batch["suspicion"]):
        context.ready_for(suspicion).add(batch.ids[positions], batch["profile"][positions])


def is_migrating(context: ApplyContext) -> bool:
    """Whether executions that became ready before level 4 still wait in the earlier stored form."""
    return any(ready.is_migrating for ready in context.ready_queues())


def migrate_some(context: ApplyContext, limit: int = MIGRATED_AT_ONCE) -> None:
    for ready in context.ready_queues():
        ready.migrate(min(limit, MIGRATED_AT_ONCE))
