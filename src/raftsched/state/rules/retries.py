"""Puts executions back into the ready queue once their backoff or snooze is over."""

from collections.abc import Sequence

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.lifecycle import RETRY
from raftsched.store import keys, rows


def make_retries_ready(context: ApplyContext, execution_keys: Sequence[bytes]) -> None:
    """The backoff of these executions is over: they are ready again."""
    execution_rows = context.executions.get_all(execution_keys)
    values = []
    lanes: dict[bytes, list[int]] = {}
    for execution_key, execution_row in zip(execution_keys, execution_rows, strict=True):
        after = RETRY.get(execution_row[rows.EXECUTION_STATUS])
        if after is None:
            raise ImpossibleState("an execution waits for its backoff though it has not failed")
        values.append(rows.changed_execution(execution_row, status=after, changed_ms=0))
        lane = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).lane
        lanes.setdefault(lane, []).append(keys.unpack_id(execution_key))
    context.executions.put_many(execution_keys, values)
    context.ready.add(lanes)
