"""Serves WaitForResults, a long poll that returns when one of its jobs or executions has ended.

While calls wait, the core thread intersects the ids in each entry's events with the awaited ids. An event only says
which ids to read again. The state alone decides what has ended.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import nullcontext

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.executions.long_polls import MAX_IDS, LongPolls, Wait, deadline_s_of
from raftsched.api.jobs.names import checked_name, id_of
from raftsched.inputs.validate import check_id
from raftsched.model.errors import InvalidField
from raftsched.state.memory.feed import Change
from raftsched.state.queries.outcomes import OutcomeReader
from raftsched.store import keys
from raftsched.v1 import event_pb2, job_pb2
from raftsched.v1.execution_pb2 import WaitForResultsRequest, WaitForResultsResponse

RESULTS_BYTES = 1 << 20

_CURRENT = job_pb2.ReadOptions(linearizable=True)
IGNORED_EVENTS = (
    event_pb2.EVENT_TYPE_JOB_CREATED,
    event_pb2.EVENT_TYPE_EXECUTION_LEASED,
    event_pb2.EVENT_TYPE_EXECUTION_RUNNING,
)


class _Wait(Wait[int]):
    """One call. A *key* is an execution's id, or the negated id of a job."""

    def __init__(self, jobs: Iterable[int], executions: Iterable[int]) -> None:
        # The awaited execution of each key. A job has 0 until it is seen with an execution, and then keeps that one.
        self.executions = {-job: 0 for job in jobs} | {one: one for one in executions}
        super().__init__(self.executions)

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


class ResultWaits(LongPolls[int]):
    """The waiting calls of one node."""

    async def serve(self, request: WaitForResultsRequest, context: RpcContext) -> WaitForResultsResponse:
        _check_ids(request)
        deadline_s = deadline_s_of(request.timeout, "timeout", context)
        jobs = [*request.job_ids]
        if names := [checked_name(name, f"job_names[{at}]") for at, name in enumerate(request.job_names)]:
            jobs += await self._gate.read(lambda view: [id_of(view, *name) for name in names], _CURRENT, context)
        wait = _Wait(jobs, request.execution_ids)
        # A call without a timeout is a plain read. It works at the limit of waits too, and does not end lingering.
        with self._registered(wait) if request.HasField("timeout") else nullcontext():
            await self._gate.wait_readable(_CURRENT, context)
            return await self._poll(
                wait, deadline_s, lambda stale, is_last: self._read(wait, stale, is_last=is_last), stale={*wait.keys}
            )

    def _read(self, wait: _Wait, stale: Iterable[int], *, is_last: bool) -> WaitForResultsResponse | None:
        with self._core.store.read() as view:
            reader = OutcomeReader(view)
            if (ended := [*wait.find_ended(reader, stale)]) or is_last:
                return wait.response(reader, ended, view.state().applied_index)
        if reader.saw_replay:
            self._polled.add(wait)
        return None

    def _watch(self, *, is_on: bool) -> None:
        self._core.machine.change_watcher = self._on_changes if is_on else None

    def _on_changes(self, index: int, changes: Sequence[Change] | None) -> None:
        """Runs on the core thread; see `Machine.change_watcher`."""
        self._notify(index, None if changes is None else _keys_in(changes))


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


def _check_ids(request: WaitForResultsRequest) -> None:
    if not 0 < len(request.job_ids) + len(request.job_names) + len(request.execution_ids) <= MAX_IDS:
        raise InvalidField(f"give 1–{MAX_IDS:,} jobs and executions in all", field="job_ids")
    check_id(min(request.job_ids, default=1), "job_ids")
    check_id(min(request.execution_ids, default=1), "execution_ids")
