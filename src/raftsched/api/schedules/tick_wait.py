"""Holds up the end of a cron schedule until its passed ticks are known, since the end settles only known ticks."""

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
    """Returns once the leader has supplied the jobs' ticks up to now. Raises the errors of `wait_readable`."""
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
    """Whether the leader will find a next tick, or the end, for one of the short schedules. The search may be long."""
    with store.read() as view:
        for number, known_ms in short.items():
            if (stored := find_schedule(view, number)) is None:
                continue
            # A schedule that cannot be evaluated gets no more ticks, and must stay open to change.
            with suppress(InvalidField):
                batch = more_ticks(cron_schedule(stored, calendar_finder(view))[0], known_ms, now_ms, limit=1)
                if batch.ticks_ms or batch.is_final:
                    return True
    return False
