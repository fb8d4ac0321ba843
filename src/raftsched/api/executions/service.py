"""ExecutionService: reads, cancels and retries executions, and replays or discards dead letters.

It also lists a job's occurrences, which are its scheduled times, each with an execution or with the reason why it was
skipped. The searches are in `listing.py` and `failure_listing.py`.
"""

from collections.abc import Iterable, Sequence

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.executions.failure_listing import FailureListing
from raftsched.api.executions.failure_ranking import FailureRanker
from raftsched.api.executions.listing import DeadLetterListing, ExecutionListing
from raftsched.api.executions.result_waits import ResultWaits
from raftsched.api.jobs.messages import (
    attempt_message,
    execution_message,
    occurrence_message,
    progress_message,
    skipped_message,
)
from raftsched.api.jobs.names import resolve_job
from raftsched.api.jobs.shielded_tasks import DROP_TIMEOUT_S, ShieldedTasks
from raftsched.api.output.reading import OutputReader
from raftsched.api.schedules.excluded_ticks import uses_excluding_calendars, with_excluded_ticks
from raftsched.api.search.name_history import jobs_to_page, page_across
from raftsched.api.search.paging import Listing, Paging
from raftsched.api.search.search_page import execution_progress
from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.inputs.validate import check_id, check_request_id, timestamp_ms
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ExecutionNotFound, InvalidField, JobNotFound
from raftsched.model.limits import REPLAY_MAX_EXECUTIONS
from raftsched.state.queries.executions import (
    ExecutionRecord,
    attempts_of,
    get_execution,
    get_result,
    last_progress,
    list_skipped,
    output_of,
    own_payload,
)
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.state.queries.occurrences import OccurrencePosition, list_occurrences
from raftsched.state.queries.search import contents
from raftsched.state.queries.wait_reasons import execution_wait_reason
from raftsched.state.results import CancelNeedsWorker, Replayed, Retried
from raftsched.store import id_columns, keys
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.records import tombstones
from raftsched.v1 import execution_pb2, execution_pb2_grpc

# It keeps a huge value out of the log and the audit trail.
_FROM_ENTRY_MAX_LENGTH = 1_000


class ExecutionService(execution_pb2_grpc.ExecutionServiceServicer):
    """The gRPC servicer for executions."""

    def __init__(self, gate: CoreGate, hub: WorkerHub | None = None) -> None:
        """`hub` has the streams of this node's workers, from which live output comes."""
        self._gate = gate
        self._core = gate.core
        self._cancelling = ShieldedTasks()
        self._waits = ResultWaits(gate)
        self._output = OutputReader(gate, hub or WorkerHub())
        self._ranker = FailureRanker(gate.core)

    async def GetExecution(
        self, request: execution_pb2.GetExecutionRequest, context: RpcContext
    ) -> execution_pb2.GetExecutionResponse:
        check_id(request.id)
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            record = get_execution(view, request.id)
            if record is None:
                raise tombstones.execution_not_found(view, request.id)
            execution = self._with_wait_reason(view, record)
            for attempt in attempts_of(view, record):
                execution.attempts.append(attempt_message(attempt, output_of(view, record.id, attempt.token)))
            if (reported := last_progress(view, record.id)) is not None:
                execution.progress.CopyFrom(progress_message(reported))
            return execution_pb2.GetExecutionResponse(
                execution=execution,
                payload=own_payload(view, record),
                content_type=record.profile.content_type,
                index=_index(view),
            )

    async def ListExecutions(
        self, request: execution_pb2.ListExecutionsRequest, context: RpcContext
    ) -> execution_pb2.ListExecutionsResponse:
        listing = ExecutionListing(request)
        await self._gate.wait_readable(request.read, context)
        return await listing.fetch_page(self._core.store, self._with_wait_reason)

    def _with_wait_reason(self, view: View, record: ExecutionRecord) -> execution_pb2.Execution:
        execution = execution_message(record)
        execution.wait_reason = execution_wait_reason(view, self._core.machine.worker_groups_of, record)
        return execution

    async def ListSkippedOccurrences(
        self, request: execution_pb2.ListSkippedOccurrencesRequest, context: RpcContext
    ) -> execution_pb2.ListSkippedOccurrencesResponse:
        name = _name(request)
        await resolve_job(self._gate, request, "job_id", context)

        def read_view(view: View) -> execution_pb2.ListSkippedOccurrencesResponse:
            def read(job: int) -> tuple[Iterable[execution_pb2.SkippedOccurrence], str]:
                paging = Paging(request, Listing.SKIPPED, keys.pack_id(job))
                _job(view, job)
                page = list_skipped(view, job, after_ms=paging.position, limit=paging.limit)
                return map(skipped_message, page.items), paging.token(page.next)

            job_ids = jobs_to_page(view, request, *name) if name else ()
            items, token = page_across(request, request.job_id, job_ids, read, oldest_first=True)
            return execution_pb2.ListSkippedOccurrencesResponse(
                occurrences=items, next_page_token=token, index=_index(view)
            )

        return await self._gate.read(read_view, request.read, context)

    async def GetResult(
        self, request: execution_pb2.GetResultRequest, context: RpcContext
    ) -> execution_pb2.GetResultResponse:
        check_id(request.execution_id, "execution_id")
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            result, encoding = get_result(view, request.execution_id)
            return execution_pb2.GetResultResponse(
                result=result, encoding=execution_pb2.ResultEncoding.Name(encoding), index=_index(view)
            )

    async def GetOutput(
        self, request: execution_pb2.GetOutputRequest, context: RpcContext
    ) -> execution_pb2.GetOutputResponse:
        return await self._output.serve(request, context)

    async def WaitForResults(
        self, request: execution_pb2.WaitForResultsRequest, context: RpcContext
    ) -> execution_pb2.WaitForResultsResponse:
        return await self._waits.serve(request, context)

    async def ListOccurrences(
        self, request: execution_pb2.ListOccurrencesRequest, context: RpcContext
    ) -> execution_pb2.ListOccurrencesResponse:
        name = _name(request)
        await resolve_job(self._gate, request, "job_id", context)
        start_ms, end_ms = _range_ms(request)

        def read_view(view: View) -> execution_pb2.ListOccurrencesResponse:
            response = execution_pb2.ListOccurrencesResponse(index=_index(view))

            def read(job_id: int) -> tuple[Iterable[execution_pb2.Occurrence], str]:
                paging = Paging(request, Listing.OCCURRENCES, id_columns.pack_ids((job_id, start_ms, end_ms)))
                job = _job(view, job_id)
                place = OccurrencePosition(*(paging.pair or (end_ms, job.row.last_execution)))
                page = list_occurrences(view, job_id, start_ms=start_ms, position=place, limit=paging.limit)
                if uses_excluding_calendars(job):
                    page = with_excluded_ticks(view, job, page, place, start_ms, paging.limit)
                if page.next:
                    response.progress.CopyFrom(execution_progress(view, job.row.last_execution, page.next.execution))
                return map(occurrence_message, page.items), paging.token(page.next)

            job_ids = jobs_to_page(view, request, *name) if name else ()
            items, response.next_page_token = page_across(request, request.job_id, job_ids, read)
            response.occurrences.extend(items)
            if request.payload_previews:
                _add_previews(view, (one.execution for one in response.occurrences))
            return response

        # The list includes the ticks that the job's calendars excluded, such as holidays, which are not stored.
        # Computing them takes tens of milliseconds, so read on a thread.
        return await self._gate.read(read_view, request.read, context)

    async def ListDeadLetters(
        self, request: execution_pb2.ListDeadLettersRequest, context: RpcContext
    ) -> execution_pb2.ListDeadLettersResponse:
        listing = DeadLetterListing(request)
        await self._gate.wait_readable(request.read, context)
        return await listing.fetch_page(self._core.store)

    async def ListFailureGroups(
        self, request: execution_pb2.ListFailureGroupsRequest, context: RpcContext
    ) -> execution_pb2.ListFailureGroupsResponse:
        listing = FailureListing(request)
        await self._gate.wait_readable(request.read, context)
        return await listing.fetch_page(self._core.store, self._ranker)

    async def CancelExecution(
        self, request: execution_pb2.CancelExecutionRequest, context: RpcContext
    ) -> execution_pb2.CancelExecutionResponse:
        check_id(request.id)
        cancel = command_pb2.Command(
            cancel_execution=command_pb2.CancelExecution(execution=request.id, abandon=request.abandon),
            once=once(request, "execution", request.id),
        )
        record = await self._cancelling.run(self._cancel(cancel, context))
        return execution_pb2.CancelExecutionResponse(
            execution=self._changed(request.id, record), index=self._gate.response_index
        )

    def _changed(self, execution: int, record: ExecutionRecord | None) -> execution_pb2.Execution:
        """Describes the execution of an accepted request. If that was a repeat, it may have been removed."""
        if record is not None:
            return execution_message(record)
        with self._core.store.read() as view:
            if not tombstones.find(view, tombstones.EXECUTION, execution):
                raise ExecutionNotFound(execution_id=str(execution))
        return execution_pb2.Execution(id=execution, state=execution_pb2.EXECUTION_STATE_SUCCEEDED)

    async def _cancel(self, command: command_pb2.Command, context: RpcContext) -> ExecutionRecord | None:
        """Cancels an execution, and returns it afterwards, or None if it no longer exists.

        If the execution is leased, the state machine first needs to know whether the handler has started. This method
        asks the worker to drop the execution unless it has started, and submits the command again with the worker's
        response.
        """
        execution = command.cancel_execution.execution
        while True:
            result, record = await self._gate.submit_and_read(
                command, lambda view, _: get_execution(view, execution), context, at_least_s=DROP_TIMEOUT_S
            )
            if not isinstance(result, CancelNeedsWorker):
                return record
            # If the worker does not respond, assume that the handler has started. The next submit needs a worker's
            # response again only if the execution has been leased again in the meantime.
            dropped = await self._core.ask_worker(result.session, result.execution, result.token, DROP_TIMEOUT_S)
            command.cancel_execution.dropped_token = result.token if dropped else 0
            command.cancel_execution.begun_token = 0 if dropped else result.token

    async def RetryExecution(
        self, request: execution_pb2.RetryExecutionRequest, context: RpcContext
    ) -> execution_pb2.RetryExecutionResponse:
        check_id(request.id)
        command = command_pb2.Command(retry_now=command_pb2.RetryNow(execution=request.id, key=_checked_key(request)))
        _, record = await self._gate.submit_and_read(command, lambda view, _: get_execution(view, request.id), context)
        return execution_pb2.RetryExecutionResponse(
            execution=self._changed(request.id, record), index=self._gate.response_index
        )

    async def RetryJob(
        self, request: execution_pb2.RetryJobRequest, context: RpcContext
    ) -> execution_pb2.RetryJobResponse:
        key, by_name = _checked_key(request), request.HasField("job_name")
        naming = await resolve_job(self._gate, request, "job_id", context)
        retry = command_pb2.RetryNow(job=request.job_id, key=key, by_name=by_name)
        retried = await self._gate.submit(command_pb2.Command(retry_now=retry, naming=naming), context)
        assert isinstance(retried, Retried)
        return execution_pb2.RetryJobResponse(execution_ids=retried.executions, index=self._gate.response_index)

    async def ReplayDeadLetters(
        self, request: execution_pb2.ReplayDeadLettersRequest, context: RpcContext
    ) -> execution_pb2.ReplayDeadLettersResponse:
        ids = _dead_letter_ids(request)
        for kept in ("keep_progress", "keep_journal"):
            if request.afresh and getattr(request, kept):
                raise InvalidField(f"excludes {kept}: a replay either continues or starts afresh", field="afresh")
        if request.keep_journal:
            levels.require(levels.CHOSEN_REPLAYS, self._gate.core.machine.level, field="keep_journal")
        if request.from_entry:
            _check_from_entry(request)
        replay = command_pb2.ReplayDeadLetters(
            executions=id_columns.pack_ids(ids),
            keep_progress=request.keep_progress,
            afresh=request.afresh,
            keep_journal=request.keep_journal,
            from_entry=request.from_entry,
        )
        command = command_pb2.Command(replay_dead_letters=replay)
        replayed = await self._gate.submit(command, context, ops=len(ids))
        assert isinstance(replayed, Replayed)
        return execution_pb2.ReplayDeadLettersResponse(
            new_execution_ids=replayed.executions,
            already_replayed=replayed.already_replayed,
            index=self._gate.response_index,
        )

    async def DiscardDeadLetters(
        self, request: execution_pb2.DiscardDeadLettersRequest, context: RpcContext
    ) -> execution_pb2.DiscardDeadLettersResponse:
        ids = _dead_letter_ids(request)
        discard = command_pb2.DiscardDeadLetters(executions=id_columns.pack_ids(ids))
        await self._gate.submit(command_pb2.Command(discard_dead_letters=discard), context, ops=len(ids))
        return execution_pb2.DiscardDeadLettersResponse(index=self._gate.response_index)


def _checked_key(request: execution_pb2.RetryExecutionRequest | execution_pb2.RetryJobRequest) -> str:
    key = key_of(request)
    check_request_id(key)
    return key


def _check_from_entry(request: execution_pb2.ReplayDeadLettersRequest) -> None:
    if request.afresh or request.keep_progress or request.keep_journal:
        problem = "excludes afresh, keep_progress and keep_journal: a replay begins in one place"
        raise InvalidField(problem, field="from_entry")
    if len(request.execution_ids) > 1:
        raise InvalidField("takes one execution; replay each dead letter with a call of its own", field="from_entry")
    if len(request.from_entry) > _FROM_ENTRY_MAX_LENGTH:
        raise InvalidField("is longer than the name of any step or signal", field="from_entry")


def _dead_letter_ids(
    request: execution_pb2.ReplayDeadLettersRequest | execution_pb2.DiscardDeadLettersRequest,
) -> Sequence[int]:
    ids = request.execution_ids
    if not ids:
        raise InvalidField("At least one execution is required.", field="execution_ids")
    if len(ids) > REPLAY_MAX_EXECUTIONS:
        raise InvalidField(
            f"At most {REPLAY_MAX_EXECUTIONS:,} executions at once.",
            field="execution_ids",
            limit=str(REPLAY_MAX_EXECUTIONS),
        )
    if request.HasField("request_id"):
        check_request_id(request.request_id)
    return ids


def _name(
    request: execution_pb2.ListOccurrencesRequest | execution_pb2.ListSkippedOccurrencesRequest,
) -> tuple[str, str] | None:
    return (request.job_name.namespace, request.job_name.name) if request.HasField("job_name") else None


def _range_ms(request: execution_pb2.ListOccurrencesRequest) -> tuple[int, int]:
    """Returns the requested time range as (inclusive start, exclusive end). Raises InvalidField."""
    start_ms, end_ms = 0, keys.MAX_MS
    if request.HasField("start"):
        start_ms = min(max(timestamp_ms(request.start, "start"), 0), keys.MAX_MS)
    if request.HasField("end"):
        end_ms = min(max(timestamp_ms(request.end, "end"), 0), keys.MAX_MS)
    if end_ms < start_ms:
        raise InvalidField("before start", field="end")
    return start_ms, end_ms


def _job(view: View, job: int) -> JobRecord:
    record = get_job(view, job)
    if record is None:
        raise JobNotFound(field="job_id", job_id=str(job))
    return record


def _add_previews(view: View, executions: Iterable[execution_pb2.Execution]) -> None:
    reader = ExecutionReader(view)
    for execution in executions:
        if execution.id and (execution_row := reader.get(keys.pack_id(execution.id))):
            execution.payload_preview = contents.execution_preview(view, execution.id, execution_row)


def _index(view: View) -> int:
    return view.state().applied_index
