"""Splits lanes by namespace, so that a worker that is restricted to one namespace leases only from it.

A lane is a FIFO subqueue of ready executions, and by default mixes namespaces. The split starts when the first
restricted worker opens a session, so a cluster without such workers avoids the cost of more lanes. Executions that are
ready at that time move to their new lanes in bounded slices. Lanes are split only from level 3 on.

The ready queue of level 4 always separates namespaces, so nothing moves there. The split then only makes firing
distinguish their lanes.
"""

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows


def begin(context: ApplyContext) -> None:
    if not context.catalog.by_namespace:
        context.catalog.split_lanes_by_namespace(moves_lanes=True)


def move_some(context: ApplyContext, limit: int) -> None:
    """Moves up to `limit` ready executions to the lanes of their namespaces, preserving when each became ready."""
    if not context.catalog.moves_lanes:
        return
    for ready in context.earlier_lanes():
        ready_ms = ready.take_without_namespace(limit)
        executions = sorted(ready_ms)
        execution_rows = context.executions.get_all([keys.pack_id(execution) for execution in executions])
        alike: dict[tuple[bytes, int], list[int]] = {}
        for execution, execution_row in zip(executions, execution_rows, strict=True):
            lane = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).lane
            # Level 1 did not store when an execution became ready, so its fire time is used instead.
            since_ms = ready_ms[execution] or rows.number_at(execution_row, rows.EXECUTION_FIRED_MS)
            alike.setdefault((lane, since_ms), []).append(execution)
        for (lane, since_ms), moved in alike.items():
            ready.put_back(lane, moved, since_ms)
        limit -= len(executions)
    if limit:
        context.catalog.split_lanes_by_namespace(moves_lanes=False)
