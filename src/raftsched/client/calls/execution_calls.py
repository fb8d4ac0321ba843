"""Client methods that read and change executions, occurrences and dead letters."""

from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import replace
from datetime import datetime

from raftsched.client.calls.part import ClientPart
from raftsched.client.messages import convert
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import assign, build, counted_from, extend, set_time
from raftsched.client.messages.names import key_fields, pages_with_predecessors
from raftsched.client.transport import request_ids
from raftsched.client.types.values import (
    Execution,
    Occurrence,
    SkippedOccurrence,
)
from raftsched.v1 import execution_pb2

# The maximum number of executions in one ReplayDeadLetters or DiscardDeadLetters; see execution.proto.
BATCH_REPLAYS = 1_000


class ExecutionCalls(ClientPart):
    """The execution methods of Client."""

    async def get_execution(self, execution_id: int, *, linearizable: bool = False) -> Execution:
        """Returns the execution with this id, including its attempts and progress. Raises ExecutionNotFound."""
        request = build(execution_pb2.GetExecutionRequest, id=execution_id, read=self._read(linearizable))
        response = await self._call(lambda stubs: stubs.executions.GetExecution, request)
        payload = response.payload if response.HasField("payload") else None
        return replace(convert.execution_value(response.execution), payload=payload)

    async def cancel_execution(
        self, execution_id: int, *, request_id: str | None = None, abandon: bool = False
    ) -> Execution:
        """Cancels one execution and returns it.

        A running handler is asked to stop, and repeating the call asks again. The execution is CANCELLED once the
        handler has stopped, but succeeds if the handler returns. Raises ExecutionFinished and ExecutionNotFound.

        `abandon` cancels the run of an absent worker at once; see docs/at-most-once.md.
        """
        request = build(execution_pb2.CancelExecutionRequest, id=execution_id, request_id=self._request_id(request_id))
        assign(request, "abandon", abandon)
        response = await self._mutate(lambda stubs: stubs.executions.CancelExecution, request)
        return convert.execution_value(response.execution)

    async def retry_execution(self, execution_id: int, *, request_id: str | None = None) -> Execution:
        """Retries a FAILED or SNOOZED execution now instead of after its delay, and returns the execution.

        The execution keeps its id and idempotency key, and gets no extra attempt. In a flow, this ends the pause before
        a step's next try, but no sleep or wait. Raises NoRetryWaiting in any other state, and ExecutionNotFound.
        """
        request = build(execution_pb2.RetryExecutionRequest, id=execution_id, request_id=self._request_id(request_id))
        response = await self._mutate(lambda stubs: stubs.executions.RetryExecution, request)
        return convert.execution_value(response.execution)

    async def retry(self, job_id: int | str, *, request_id: str | None = None) -> Sequence[int]:
        """Works like `retry_execution`, for the job with this id or name. Returns the ids of the retried executions.

        Raises NoRetryWaiting if none of the job's newest 1,000 executions is waiting for a retry, and JobNotFound.
        """
        job = key_fields(job_id, self.namespace, "job_")
        request = build(execution_pb2.RetryJobRequest, **job, request_id=self._request_id(request_id))
        response = await self._mutate(lambda stubs: stubs.executions.RetryJob, request)
        return response.execution_ids[:]

    def executions(
        self, job_id: int | str, *, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[Execution]:
        """Lists a job's executions, newest first.

        If `job_id` is a name, the list also covers earlier jobs of that name that `apply` has replaced or pruned.
        """
        request = build(execution_pb2.ListExecutionsRequest, page_size=page_size)
        pages = pages_with_predecessors(
            self, job_id, lambda stubs: stubs.executions.ListExecutions, request, linearizable
        )
        return self._items(pages, lambda page: map(convert.execution_value, page.executions))

    def skipped(
        self, job_id: int | str, *, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[SkippedOccurrence]:
        """Lists the occurrences of a job that did not run, with the reason, oldest first."""
        request = build(execution_pb2.ListSkippedOccurrencesRequest, page_size=page_size)
        pages = pages_with_predecessors(
            self, job_id, lambda stubs: stubs.executions.ListSkippedOccurrences, request, linearizable
        )
        return self._items(pages, lambda page: (from_message(SkippedOccurrence, one) for one in page.occurrences))

    def occurrences(
        self,
        job_id: int | str,
        *,
        start: datetime | None = None,
        end: datetime | None = None,
        page_size: int = 0,
        linearizable: bool = False,
    ) -> AsyncIterator[Occurrence]:
        """Lists the outcome of each scheduled time of a job, newest first, from `start` up to but excluding `end`."""
        request = build(execution_pb2.ListOccurrencesRequest, page_size=page_size)
        if start is not None:
            set_time(request.start, start, "start")
        if end is not None:
            set_time(request.end, end, "end")
        pages = pages_with_predecessors(
            self, job_id, lambda stubs: stubs.executions.ListOccurrences, request, linearizable
        )
        return self._items(pages, lambda page: map(convert.occurrence_value, page.occurrences))

    async def replay(
        self,
        execution_ids: Iterable[int],
        *,
        keep_progress: bool = False,
        afresh: bool = False,
        from_entry: str = "",
        keep_journal: bool = False,
        request_id: str | None = None,
    ) -> Sequence[int]:
        """Starts a new execution for each of these dead letters, and returns the new ids in the same order.

        With `keep_progress`, each starts with the last progress of its dead letter.

        A replay continues its dead letter's journal. With `afresh`, its journal is empty, so all steps and spawns
        happen again, and the dead letter's unfinished children are cancelled. That excludes the other options.

        With `from_entry`, the replay of one dead letter begins at a step or a wait. It is a step's name, the signal of
        a wait, or a position such as "@3". The replay forgets that entry and all later ones, so finished steps may run
        again: `preview_replay` lists them. Raises InvalidField if it would forget a spawn. That excludes the other
        options. With either option, the signals of forgotten waits must be sent again.

        After a change of the payload, a flow's replay is refused without `afresh`, `from_entry` or `keep_journal`,
        which continues after the finished steps. It cannot keep a wait that has returned a signal. No replay can keep a
        step whose result was lost.

        The ids are sent in batches of up to 1,000. Repeating the call returns the same new ids. Raises NotDeadLetter
        and ExecutionNotFound.

        A replay has its job's current handler, queue, payload and content type, and the dead letter's other settings. A
        payload that came from a trigger is kept.
        """
        key = self._request_id(request_id)
        old = [*execution_ids]
        new: list[int] = []
        for first in range(0, len(old), BATCH_REPLAYS):
            request = build(
                execution_pb2.ReplayDeadLettersRequest,
                keep_progress=keep_progress,
                afresh=afresh,
                from_entry=from_entry,
                keep_journal=keep_journal,
                request_id=f"{key}/{first // BATCH_REPLAYS}",
            )
            with counted_from(first):
                extend(request, "execution_ids", old[first : first + BATCH_REPLAYS])
                response = await self._mutate(lambda stubs: stubs.executions.ReplayDeadLetters, request)
            new.extend(response.new_execution_ids)
        request_ids.succeeded(key)
        return new

    async def discard(self, execution_ids: Iterable[int], *, request_id: str | None = None) -> None:
        """Discards dead letters. They can no longer be replayed, and retention eventually removes them.

        The ids are sent in batches of up to 1,000. Safe to repeat. Raises NotDeadLetter and ExecutionNotFound.
        """
        key = self._request_id(request_id)
        ids = [*execution_ids]
        for first in range(0, len(ids), BATCH_REPLAYS):
            request = build(execution_pb2.DiscardDeadLettersRequest, request_id=f"{key}/{first // BATCH_REPLAYS}")
            with counted_from(first):
                extend(request, "execution_ids", ids[first : first + BATCH_REPLAYS])
                await self._mutate(lambda stubs: stubs.executions.DiscardDeadLetters, request)
        request_ids.succeeded(key)
