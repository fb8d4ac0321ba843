"""Brings the edits of named schedules into the log, and completes what a stop has begun.

A command applies edits until its budget is spent, so a call may need several. Each *portion* of a call has a key of its
own, from the request id and the portion's offset. A retry finds the same portions, and continues after them.
"""

import asyncio
import copy
from collections.abc import AsyncGenerator, Callable, Sequence
from functools import partial
from typing import NamedTuple

from raftsched.api.access.guard import require_queues
from raftsched.api.access.key_scope import allowed_queues
from raftsched.api.calls.abandonment import run_until_abandoned
from raftsched.api.calls.callers import caller_of
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate, remaining_s
from raftsched.api.jobs.admission import BYTES_PER_COST, Admission
from raftsched.api.jobs.creation import THREAD_FROM_JOBS
from raftsched.api.jobs.shielded_tasks import DROP_TIMEOUT_S, ShieldedTasks
from raftsched.api.named_schedules.commands import Applied, Portion, command_of, read_applied
from raftsched.api.named_schedules.edits import Edit
from raftsched.api.schedules.recurrence import no_calendar
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import DisksNearlyFull, OutcomeUnknown, RaftschedError
from raftsched.state.results import CancelNeedsWorker, Rejected
from raftsched.state.rules.occurrences.calendars import calendar_finder
from raftsched.state.rules.requests import request_ids
from raftsched.state.rules.requests.generated_ids import tags_of
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.jobs import names as job_names

# A larger job gets a command of its own, so that it does not delay the small ones.
_SHARED_MAX_BYTES = 16 << 10


class _Waiting(NamedTuple):
    portion: Portion
    timeout_s: float
    applied: asyncio.Future[Applied]


class Submitter:
    """Submits the edits of one server. Only the event loop uses it.

    Invariant: while `_waiting` is not empty, `_sharing` runs. It has one command in flight, and the next has all single
    edits that have arrived meanwhile. Admission control bounds their number.
    """

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        self._gate, self._wall_ms = gate, wall_ms
        self._admission, self._dropping = Admission(), ShieldedTasks()
        self._waiting: list[_Waiting] = []
        self._sharing: asyncio.Task[None] | None = None

    async def request_for(
        self, namespace: str, edits: Sequence[Edit], context: RpcContext
    ) -> command_pb2.ScheduleRequest:
        """Returns what all portions of a call have in common."""
        await self._gate.wait_for_level(context)
        if not (queues := await allowed_queues(self._gate, context, ())):
            # If roles are only observed, this records what the state machine would refuse.
            await require_queues(context, partial(_started_jobs, namespace, edits))
        caller = caller_of(context).SerializeToString()
        return command_pb2.ScheduleRequest(namespace=namespace, caller=caller, queues=queues)

    async def portions(
        self,
        common: command_pb2.ScheduleRequest,
        edits: Sequence[Edit],
        once: command_pb2.Once | None,
        context: RpcContext,
        *,
        is_slow: bool = False,
        omits_jobs: bool = False,
    ) -> AsyncGenerator[Applied, None]:
        """Applies the edits in order, and yields each portion. After a refusal, it continues behind the refused edit.

        Raises InvalidField before anything has changed, and the errors of the gate. `is_slow` says that the ticks of
        some job need calendars or a long search.
        """
        offset, size = 0, len(edits)
        while offset < len(edits):
            portion = Portion(command_pb2.ScheduleRequest(), edits[offset : offset + size], offset, omits_jobs)
            portion.request.CopyFrom(common)
            portion.request.count = len(portion.edits)
            if once is not None:
                key = request_ids.key_of(once)
                portion.request.key = keys.digest_key((key, str(offset).encode())) if offset else key
                portion.request.fingerprint, portion.request.id_tags = once.fingerprint, tags_of(once.key)
            if len(edits) == 1 and not is_slow and len(edits[0].job) <= _SHARED_MAX_BYTES:
                applied = await self._submit_shared(portion, context)
            else:
                applied = await self._submit_alone(portion, context, is_slow=is_slow)
            if leased := applied.outcome.leased:
                await self._dropping.run(self._drop_all(leased))
            if isinstance(applied.outcome.error, DisksNearlyFull):
                applied.outcome.error = self._gate.core.refusal_of_work() or applied.outcome.error
            yield applied
            offset += (done := len(applied.jobs)) + bool(applied.outcome.error)
            # Edits beyond the budget are converted in vain. The minimum is for a portion that others have crowded out.
            size = max(2 * done, THREAD_FROM_JOBS)

    async def _submit_alone(self, portion: Portion, context: RpcContext, *, is_slow: bool) -> Applied:
        def convert() -> command_pb2.Command:
            with self._gate.core.store.read() as view:
                return self._with_disk_state(
                    command_of([portion], self._wall_ms(), calendar_finder(view), self._gate.level)
                )

        count = len(portion.edits)
        command = await run_until_abandoned(convert) if is_slow or count >= THREAD_FROM_JOBS else convert()
        _, (applied,) = await self._gate.submit_and_read(command, partial(read_applied, [portion]), context, ops=count)
        return applied

    async def _submit_shared(self, portion: Portion, context: RpcContext) -> Applied:
        cost = 1 + len(portion.edits[0].job) // BYTES_PER_COST
        await self._admission.enter(portion.request.namespace, cost, remaining_s(context))
        try:
            self._waiting.append(one := _Waiting(portion, remaining_s(context), asyncio.Future()))
            self._sharing = self._sharing or asyncio.create_task(self._share())
            async with asyncio.timeout(one.timeout_s):
                return await one.applied
        except TimeoutError:
            raise OutcomeUnknown() from None
        finally:
            self._admission.leave(cost)

    async def _share(self) -> None:
        try:
            while self._waiting:
                calls, self._waiting = [one for one in self._waiting if not one.applied.done()], []
                await self._submit_together(calls)
        finally:
            self._sharing = None

    async def _submit_together(self, calls: Sequence[_Waiting]) -> None:
        """Resolves the future of each call. Invalid calls are found by bisection."""
        if not (portions := [one.portion for one in calls]):
            return
        try:
            try:
                command = self._with_disk_state(command_of(portions, self._wall_ms(), no_calendar, self._gate.level))
            except RaftschedError:
                if not (half := len(calls) // 2):
                    raise
                await asyncio.gather(self._submit_together(calls[:half]), self._submit_together(calls[half:]))
                return
            timeout_s = max(one.timeout_s for one in calls)
            result, found = await self._gate.submit_creates(command, partial(read_applied, portions), timeout_s)
            if isinstance(result, Rejected):
                raise result.error
        except Exception as error:  # noqa: BLE001 - each call raises it
            for one in calls:
                if not one.applied.done():
                    one.applied.set_exception(copy.copy(error))
            return
        for one, applied in zip(calls, found or (), strict=True):
            if not one.applied.done():
                one.applied.set_result(applied)

    def _with_disk_state(self, command: command_pb2.Command) -> command_pb2.Command:
        command.change_schedules.refuses_new = self._gate.core.refusal_of_work() is not None
        return command

    async def _drop_all(self, leased: Sequence[CancelNeedsWorker]) -> None:
        await asyncio.gather(*map(self._drop, leased))

    async def _drop(self, leased: CancelNeedsWorker) -> None:
        """Cancels a leased execution of a stopped schedule, if its worker confirms that it has not started."""
        if await self._gate.core.ask_worker(leased.session, leased.execution, leased.token, DROP_TIMEOUT_S):
            cancel = command_pb2.CancelExecution(execution=leased.execution, dropped_token=leased.token)
            await self._gate.core.submit(command_pb2.Command(cancel_execution=cancel))


def _started_jobs(namespace: str, edits: Sequence[Edit], view: View) -> list[int]:
    names = [(namespace, one.name) for one in edits if one.job or one.paused is False]
    return [*map(keys.unpack_id, filter(None, job_names.current_jobs(view, names)))]
