"""Serves WaitForResults, a long poll that returns when one of its jobs or executions has ended.

While calls wait, the core thread intersects the ids in each entry's events with the awaited ids. An event only says
which ids to read again. The state alone decides what has ended.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import ENDS_STREAMS, RESPONSE_MARGIN_S, CoreGate
from raftsched.api.jobs.names import checked_name, id_of
from raftsched.inputs.validate import check_id, duration_ms
from raftsched.model import levels
from raftsched.model.errors import InvalidField, NoQuorum, TooManyRequests
from raftsched.state.memory.feed import Change
from raftsched.state.queries.outcomes import OutcomeReader
from raftsched.store import keys
from raftsched.v1 import cluster_pb2, event_pb2, job_pb2
from raftsched.v1.execution_pb2 import WaitForResultsRequest, WaitForResultsResponse

# The limits of one node.
MAX_WAITS = 10_000
MAX_AWAITED_IDS = 200_000
# The limits of one call. It starts over if its caller's grant has changed, and even then ends before the 60 s after
# which proxies commonly give up.
MAX_IDS = 1_000
MAX_TIMEOUT_MS = 25_000
RESULTS_BYTES = 1 << 20
# The interval of the one timer that checks the node's health for all waits.
CHECK_EVERY_S = 0.25

_CURRENT = job_pb2.ReadOptions(linearizable=True)
_ENDS_WAITS = ENDS_STREAMS | {cluster_pb2.NODE_HEALTH_NO_QUORUM: NoQuorum}
IGNORED_EVENTS = (
    event_pb2.EVENT_TYPE_JOB_CREATED,
    event_pb2.EVENT_TYPE_EXECUTION_LEASED,
    event_pb2.EVENT_TYPE_EXECUTION_RUNNING,
)


class _Wait:
    """One call. A *key* is an execution's id, or the negated id of a job."""

    def __init__(self, jobs: Iterable[int], executions: Iterable[int]) -> None:
        # The awaited execution of each key. A job has 0 until it is seen with an execution, and then keeps that one.
        self.executions = {-job: 0 for job in jobs} | {one: one for one in executions}
        # The keys to read again, once the store has committed `index`.
        self.stale, self.index = set[int](), 0
        self.woken = asyncio.Event()

    def wake(self, stale: Iterable[int], index: int) -> None:
        self.stale.update(stale)
        self.index = max(self.index, index)
        self.woken.set()

    def find_ended(self, reader: OutcomeReader, among: Iterable[int]) -> Iterator[int]:
        for key in among:
            execution = self.executions[key] or reader.newest_execution(-key)
            self.executions[key] = execution or 0
            if execution is None or (execution and reader.has_ended(execution)):
                yield key

    def response(self, reader: OutcomeReader, ended: Sequence[int], index: int) -> WaitForResultsResponse:
        response, size_bytes = WaitForResultsResponse(index=index), 0
        fired = (key for key, execution in self.executions.items() if key < 0 and execution)
        for key in dict.fromkeys((*ended, *fired)):
            response.outcomes.append(outcome := reader.outcome(max(-key, 0), self.executions[key]))
            if (size_bytes := size_bytes + len(outcome.result)) >= RESULTS_BYTES:
                break
        return response


class ResultWaits:
    """The waiting calls of one node. Only the event loop changes them.

    Invariant: `_on_changes` is the machine's watcher, and `_timer` runs, exactly while there are waits.
    """

    def __init__(self, gate: CoreGate) -> None:
        self._gate, self._core = gate, gate.core
        self._waits: set[_Wait] = set()
        self._awaited_ids = 0
        # The core thread reads the keys, in single operations that the GIL makes atomic.
        self._by_key: dict[int, set[_Wait]] = {}
        # The waits whose end may come without an event. The timer wakes them if the state has changed.
        self._polled: set[_Wait] = set()
        # The newest request for a commit, with its index. The waits that one entry wakes share it.
        self._commit: tuple[int, asyncio.Task[None]] | None = None

    async def serve(self, request: WaitForResultsRequest, context: RpcContext) -> WaitForResultsResponse:
        self._loop = asyncio.get_running_loop()
        deadline_s = self._loop.time() + _checked_timeout_s(request, context)
        jobs = [*request.job_ids]
        if names := [checked_name(name, f"job_names[{at}]") for at, name in enumerate(request.job_names)]:
            jobs += await self._gate.read(lambda view: [id_of(view, *name) for name in names], _CURRENT, context)
        with self._registered(_Wait(jobs, request.execution_ids)) as wait:
            # The read covers every entry whose events came before the registration.
            await self._gate.wait_readable(_CURRENT, context)
            stale = set(wait.executions)
            while (response := self._read(wait, stale, is_last=self._loop.time() >= deadline_s)) is None:
                stale = set()
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline_s):
                        stale = await self._next_changes(wait)
            return response

    def _read(self, wait: _Wait, stale: Iterable[int], *, is_last: bool) -> WaitForResultsResponse | None:
        with self._core.store.read() as view:
            reader = OutcomeReader(view)
            if (ended := [*wait.find_ended(reader, stale)]) or is_last:
                return wait.response(reader, ended, view.state().applied_index)
        # Level 1 has no events.
        if reader.saw_replay or self._core.machine.level < levels.CHANGE_FEED:
            self._polled.add(wait)
        return None

    async def _next_changes(self, wait: _Wait) -> set[int]:
        """Waits until the wait is woken, and returns its stale keys once their changes are readable."""
        await wait.woken.wait()
        wait.woken.clear()
        if error := _ENDS_WAITS.get(self._core.health):
            raise error()
        stale, wait.stale = wait.stale, set()
        if self._core.machine.committed_index < wait.index:
            if self._commit is None or self._commit[0] < wait.index:
                self._commit = wait.index, asyncio.create_task(self._core.committed(wait.index))
            await asyncio.shield(self._commit[1])
        return stale

    @contextmanager
    def _registered(self, wait: _Wait) -> Iterator[_Wait]:
        if len(self._waits) >= MAX_WAITS or self._awaited_ids + len(wait.executions) > MAX_AWAITED_IDS:
            message = f"A node serves at most {MAX_WAITS:,} waiting calls, with {MAX_AWAITED_IDS:,} ids in all."
            raise TooManyRequests(message, limit=str(MAX_WAITS))
        if not self._waits:
            self._core.machine.change_watcher = self._on_changes
            self._check()
        self._waits.add(wait)
        self._awaited_ids += len(wait.executions)
        for key in wait.executions:
            self._by_key.setdefault(key, set()).add(wait)
        try:
            yield wait
        finally:
            for key in wait.executions:
                self._by_key[key].remove(wait)
                if not self._by_key[key]:
                    del self._by_key[key]
            self._awaited_ids -= len(wait.executions)
            self._polled.discard(wait)
            self._waits.remove(wait)
            if not self._waits:
                self._core.machine.change_watcher = None
                self._timer.cancel()

    def _check(self) -> None:
        self._timer: asyncio.TimerHandle = self._loop.call_later(CHECK_EVERY_S, self._check)
        if self._core.health in _ENDS_WAITS:
            for wait in self._waits:
                wait.woken.set()
        index = self._core.machine.applied_index
        for wait in self._polled:
            if wait.index < index:
                wait.wake(wait.executions, index)

    def _on_changes(self, index: int, changes: Sequence[Change] | None) -> None:
        """Runs on the core thread; see `Machine.change_watcher`."""
        if stale := set(self._by_key) if changes is None else self._by_key.keys() & _keys_in(changes):
            self._loop.call_soon_threadsafe(self._wake, stale, index)

    def _wake(self, stale: Iterable[int], index: int) -> None:
        for key in stale:
            for wait in self._by_key.get(key, ()):
                wait.wake((key,), index)


def _keys_in(changes: Sequence[Change]) -> list[int]:
    found: list[int] = []
    for change in changes:
        if change.type in IGNORED_EVENTS or change.alert:
            continue
        if change.packed_jobs:
            found += [-keys.unpack_id(packed_job) for packed_job in change.packed_jobs]
        else:
            batch = change.executions
            found += batch.ids.tolist() + (-batch["job"]).tolist()
    return found


def _checked_timeout_s(request: WaitForResultsRequest, context: RpcContext) -> float:
    """Checks the request, and returns how long the call may wait. Raises InvalidField."""
    if not 0 < len(request.job_ids) + len(request.job_names) + len(request.execution_ids) <= MAX_IDS:
        raise InvalidField(f"give 1–{MAX_IDS:,} jobs and executions in all", field="job_ids")
    check_id(min(request.job_ids, default=1), "job_ids")
    check_id(min(request.execution_ids, default=1), "execution_ids")
    timeout_s = duration_ms(request.timeout, "timeout", low_ms=0, high_ms=MAX_TIMEOUT_MS) / 1000
    left_s: float | None = context.time_remaining()
    return timeout_s if left_s is None else min(timeout_s, left_s - RESPONSE_MARGIN_S)
