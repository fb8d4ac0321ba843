"""Puts executions that have become PENDING into their ready queues."""

from raftsched.state.context import ApplyContext
from raftsched.store import arrays
from raftsched.store.executions.batch import ExecutionBatch


def make_ready(context: ApplyContext, batch: ExecutionBatch) -> None:
    for suspicion, positions in arrays.positions_by_value(batch["suspicion"]):
        lanes: dict[bytes, list[int]] = {}
        profiles = context.catalog.by_id(batch["profile"][positions].tolist())
        for execution, profile in zip(batch.ids[positions].tolist(), profiles, strict=True):
            lanes.setdefault(profile.lane, []).append(execution)
        context.ready_for(suspicion).add(lanes)
