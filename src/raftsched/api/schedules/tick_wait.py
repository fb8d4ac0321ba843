"""Delays the change or retirement of a job's cron schedule until all of its past ticks are replicated.

The leader computes cron ticks ahead of time, and replicates them in a tick table. When a job's schedule is changed or
the job is retired, the state machine runs or skips the old schedule's due ticks, but it knows only those in that table.
If the table were behind, as after an outage, the missing ticks would be lost without a record. UpdateJob and Apply
therefore wait here first.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.model.errors import InvalidField
from raftsched.model.schedule import more_ticks
from raftsched.state.queries.missing_ticks import awaits_stamp, find_schedule, short_schedules
from raftsched.state.rules.occurrences.calendars import calendar_finder, cron_schedule
from raftsched.store.environment import Store
from raftsched.v1 import job_pb2


async def wait_for_ticks(gate: CoreGate, jobs: Sequence[int], wall_ms: Callable[[], int], context: RpcContext) -> None:
    """Waits until the jobs' tick tables reach the current time, and each job that had run out of ticks has its next
    one.

    Does not wait for a schedule to which the leader cannot add a tick. Raises the errors of `CoreGate.wait_readable`,
    such as ReadTimeout if the node stops applying log entries.
    """
    while jobs:
        now_ms = wall_ms()
        with gate.core.store.read() as view:
            index = view.state().applied_index
            is_behind, short = awaits_stamp(view, jobs, now_ms), short_schedules(view, jobs, now_ms)
        if short and not is_behind:
            is_behind = await asyncio.to_thread(_can_extend, gate.core.store, short, now_ms)
        if not is_behind:
            return
        await gate.wait_readable(job_pb2.ReadOptions(min_index=index + 1), context)


def _can_extend(store: Store, short: dict[int, int], now_ms: int) -> bool:
    """Whether the leader will be able to add a tick to one of these schedules, or to record that it has no more.

    `short` maps the id of each schedule whose tick table is behind to the time up to which its ticks are known. This
    evaluates the schedules, which may be slow.
    """
    with store.read() as view:
        for number, known_ms in short.items():
            if (stored := find_schedule(view, number)) is None:
                continue
            # A schedule that cannot be evaluated will never get more ticks. Waiting for it would block every update of
            # the job, including the one that repairs the schedule.
            with suppress(InvalidField):
                batch = more_ticks(cron_schedule(stored, calendar_finder(view))[0], known_ms, now_ms, limit=1)
                if batch.ticks_ms or batch.is_final:
                    return True
    return False
