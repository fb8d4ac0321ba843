"""The calls by which simulated clients pause, resume and trigger jobs, and cancel or retry one execution.

This module also sends late duplicates of confirmed requests.
"""

import asyncio
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from google.protobuf.message import Message

from raftsched.model.errors import (
    BackfillNotFound,
    ExecutionFinished,
    ExecutionNotFound,
    JobNotFound,
    JobStateForbids,
    NoRetryWaiting,
    OverlapRefused,
    RaftschedError,
)
from raftsched.v1 import execution_pb2, job_pb2
from tests.sim.checks.ledger import JobRecord, Ledger, Trigger
from tests.sim.world.timeline import Violation

_OVER = (
    execution_pb2.EXECUTION_STATE_SUCCEEDED,
    execution_pb2.EXECUTION_STATE_DEAD_LETTER,
    execution_pb2.EXECUTION_STATE_CANCELLED,
)

# The longest delay of a duplicate request. Request ids are kept for longer.
LATE_WITHIN_MS = 30_000


@dataclass(frozen=True, slots=True)
class ConfirmedRequest:
    """A confirmed request, with the part of its response that a duplicate must also get."""

    method: str
    request: Any
    # The time of the confirmation, by the replicated clock and by the client's clock.
    asked_ms: int
    asked_s: float
    # The job that the request concerns, if any.
    record: JobRecord | None
    # The id of the execution or backfill that the request started.
    started: int = 0

    @property
    def is_predictable(self) -> bool:
        """Whether the response to a duplicate is predictable, which it is not once the job may have been deleted."""
        return self.method == "delete" or self.record is None or not self.record.is_delete_asked


class LifecycleCalls:
    """The base mixin of SimClient, with the lifecycle calls and the bookkeeping that all calls share."""

    number: int
    _rng: random.Random
    _ledger: Ledger
    _loop: asyncio.AbstractEventLoop
    _cluster_ms: Callable[[], int]
    _requests: int
    # How often the last call was tried.
    _tries: int
    # Recently confirmed requests of which a duplicate may still be sent, newest last.
    _recent_requests: list[ConfirmedRequest]

    async def _call(self, method: str, request: Message) -> Any:
        raise NotImplementedError

    def _record_confirmation(self, index: int, what: str) -> None:
        """Records that a change was confirmed at this log index."""
        self._ledger.count(what)
        self._ledger.response_index = max(self._ledger.response_index, index)

    def _with_request_id(self, request: Any) -> Any:
        """Returns the request, in most cases with a new request id, so that it can be duplicated later."""
        if self._rng.random() < 0.7:
            self._requests += 1
            request.request_id = f"{self.number}-o{self._requests}"
        return request

    def _remember_for_duplicate(
        self, method: str, request: Any, record: JobRecord | None = None, started: int = 0
    ) -> None:
        """Remembers a confirmed request for `_send_late_copy`, if it has a request id."""
        if request.request_id:
            self._recent_requests.append(
                ConfirmedRequest(method, request, self._cluster_ms(), self._loop.time(), record, started)
            )
            del self._recent_requests[:-20]

    async def _send_late_copy(self) -> None:
        """Sends a duplicate of a confirmed request. It must change nothing, which History checks."""
        candidates = [one for one in self._recent_requests if self._age_ms(one) < LATE_WITHIN_MS and one.is_predictable]
        if not candidates:
            return
        one = self._rng.choice(candidates)
        try:
            response = await self._call(one.method, one.request)
        except RaftschedError as error:
            self._check_refused_copy(one, error)
            return
        self._ledger.count("late copies" if one.record is not None else "late copies of other changes")
        started = {"trigger": "execution_id", "backfill": "backfill"}.get(one.method)
        returned = getattr(response, started) if started is not None else 0
        if one.started != (returned.id if one.method == "backfill" else returned):
            raise Violation(f"a late copy of {one.method} {one.started} returned {returned}")

    def _age_ms(self, one: ConfirmedRequest | JobRecord) -> int:
        """Returns the larger age by either clock, because the replicated clock stalls while there is no leader."""
        return max(self._cluster_ms() - one.asked_ms, round((self._loop.time() - one.asked_s) * 1_000))

    def _check_refused_copy(self, one: ConfirmedRequest, error: RaftschedError) -> None:
        """Raises Violation for a refused duplicate, unless its job or execution has been removed."""
        if isinstance(error, JobNotFound | BackfillNotFound) and one.record is not None and one.method != "delete":
            self._check_deleted(one.record)
        elif isinstance(error, ExecutionNotFound) and one.method in ("cancel_execution", "retry_execution"):
            self._check_removed_execution(one.request.id)
        elif self._age_ms(one) < 2 * LATE_WITHIN_MS:
            raise Violation(f"a late copy of {one.method} {one.request.request_id} was refused: {error}") from error
        # Otherwise the clock has jumped, and the request id may have expired.

    def _pick_job(self) -> JobRecord | None:
        """Returns a random confirmed job, preferring recurring and recent jobs, or None."""
        records = [one for one in self._ledger.jobs.values() if one.job_id and not one.is_delete_asked]
        recurring = [record for record in records if record.is_recurring and record.cancel_asked_ms is None]
        if recurring and self._rng.random() < 0.7:
            return self._rng.choice(recurring)
        return self._rng.choice(records[-40:]) if records else None

    def _check_deleted(self, record: JobRecord) -> None:
        """Raises Violation unless a delete or retention explains why the job was not found."""
        if not record.is_delete_asked and record.job_id not in self._ledger.archive.jobs:
            raise Violation(f"job {record.job_id} was confirmed and is not there")

    async def _pause(self) -> None:
        record = self._pick_job()
        if record is None:
            return
        record.is_pause_asked = True
        request = self._with_request_id(job_pb2.PauseJobRequest(id=record.job_id, note="for a while"))
        try:
            response = await self._call("pause", request)
        except JobStateForbids:
            self._ledger.count("pauses refused")
            return
        except JobNotFound:
            self._check_deleted(record)
            return
        self._record_confirmation(response.index, "pauses")
        self._remember_for_duplicate("pause", request, record)

    async def _resume(self) -> None:
        records = [record for record in self._ledger.jobs.values() if record.job_id and record.is_pause_asked]
        if not records:
            return
        record = self._rng.choice(records)
        request = self._with_request_id(job_pb2.ResumeJobRequest(id=record.job_id))
        try:
            response = await self._call("resume", request)
        except JobStateForbids:
            self._ledger.count("resumes refused")
        except JobNotFound:
            self._check_deleted(record)
        else:
            self._record_confirmation(response.index, "resumes")
            self._remember_for_duplicate("resume", request, record)

    async def _trigger(self) -> None:
        """Triggers a job. Some triggers override the payload, and some are sent twice."""
        record = self._pick_job()
        if record is None:
            return
        self._requests += 1
        request_id = f"{self.number}-t{self._requests}"
        request = job_pb2.TriggerJobRequest(id=record.job_id, request_id=request_id)
        if self._rng.random() < 0.4:
            request.payload = f"{record.key}/{request_id}".encode()
        policy = self._rng.random()
        request.ignore_overlap, request.refuse_overlap = policy < 0.2, policy > 0.8
        trigger = record.triggers[request_id] = Trigger(payload=request.payload.decode())
        try:
            response = await self._call("trigger", request)
        except (JobStateForbids, OverlapRefused):
            self._ledger.count("triggers refused")
            if self._tries == 1:
                # After a retry, an earlier try could still be in flight.
                del record.triggers[request_id]
            return
        except JobNotFound:
            self._check_deleted(record)
            return
        self._record_confirmation(response.index, "triggers")
        trigger.is_confirmed = True
        trigger.execution, trigger.skipped = response.execution_id, response.skipped
        trigger.scheduled_for_ms = response.scheduled_for.ToMilliseconds()
        self._remember_for_duplicate("trigger", request, record, response.execution_id)
        if self._rng.random() < 0.2 and not record.is_delete_asked:
            try:
                again = await self._call("trigger", request)
            except JobNotFound:
                self._check_deleted(record)
                return
            if (again.execution_id, again.scheduled_for) != (response.execution_id, response.scheduled_for):
                raise Violation(f"trigger {request_id} repeated: {again.execution_id}, not {response.execution_id}")

    async def _retry_execution(self) -> None:
        """Retries an execution that failed recently, and so may still be in its backoff."""
        if not (failed := self._ledger.failures[-3:]):
            return
        execution, _ = self._rng.choice(failed)
        self._ledger.retries_asked.add(execution)
        request = self._with_request_id(execution_pb2.RetryExecutionRequest(id=execution))
        try:
            response = await self._call("retry_execution", request)
        except NoRetryWaiting:
            self._ledger.count("retries refused")
            return
        except ExecutionNotFound:
            self._check_removed_execution(execution)
            return
        self._record_confirmation(response.index, "retries brought forward")
        self._remember_for_duplicate("retry_execution", request)

    async def _cancel_execution(self) -> None:
        """Cancels an execution that started recently, and so may still be running."""
        begun = self._ledger.begun[-12:]
        if not begun:
            return
        execution = self._rng.choice(begun)
        self._ledger.cancels_asked.add(execution)
        request = self._with_request_id(execution_pb2.CancelExecutionRequest(id=execution))
        try:
            response = await self._call("cancel_execution", request)
        except ExecutionFinished:
            self._ledger.count("execution cancels refused")
            return
        except ExecutionNotFound:
            self._check_removed_execution(execution)
            return
        self._record_confirmation(response.index, "execution cancels")
        self._remember_for_duplicate("cancel_execution", request)
        state = response.execution.state
        if state not in _OVER and not response.execution.cancel_requested:
            raise Violation(f"execution {execution} is {state} after its cancel was confirmed")
        self._ledger.cancels_confirmed[execution] = state == execution_pb2.EXECUTION_STATE_CANCELLED

    def _check_removed_execution(self, execution: int) -> None:
        """Raises Violation unless a delete or retention explains why the execution was not found."""
        is_removed = execution in self._ledger.archive.executions
        if not is_removed and not any(record.is_delete_asked for record in self._ledger.jobs.values()):
            raise Violation(f"execution {execution} was leased and is not there")
