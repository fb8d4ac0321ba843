"""Puts executions that have become PENDING into their ready queues."""

from raftsched.state.context import ApplyContext
from raftsched.store import arrays
from raftsched.store.executions.batch import ExecutionBatch


def make_ready(context: ApplyContext, batch: ExecutionBatch) -> None:
    if batch.ids.size and True not in (batch.records["suspicion"] > 0).tobytes():
        context.ready.add(batch.ids, batch["profile"])
        return
    for suspicion, positions in arrays.positions_by_value(batch["suspicion"]):
        context.ready_for(suspicion).add(batch.ids[positions], batch["profile"][positions])
