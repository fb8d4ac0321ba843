"""Runs a handler's remembered steps (rules J3 to J6, J14).

A step claims a dedup key, and completes it with its outcome. With a retry policy, each try does that, and a sleep lies
between two tries. A step that must not suspend the run *pauses in place* instead: its tries share one claim.
"""

import asyncio
import inspect
import logging
import time
from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any, NoReturn

from google.protobuf.message import Message

from raftsched.client.attempt.dedup import BlockingCalls, Calls, KeyBusy
from raftsched.client.attempt.draining import Draining
from raftsched.client.flows import sleeps, transactions
from raftsched.client.flows.journal import STEP, Identity
from raftsched.client.flows.run import Operation, Run, check_name, checking, in_step
from raftsched.client.flows.step_errors import (
    INTERRUPTED,
    rebuilt_error,
    stored_error,
    stored_pause_ms,
    was_last_try,
)
from raftsched.client.flows.step_retries import StepPolicy
from raftsched.client.flows.values import StepCodec
from raftsched.client.messages.failure_reports import PlainFailure, report_of
from raftsched.client.messages.fields import build
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.messages.results import MAX_STEP_RESULT_BYTES, reject_unevaluated
from raftsched.client.outcomes import Snooze, Suspended
from raftsched.v1 import child_pb2, dedup_pb2

logger = logging.getLogger(__name__)

# A step that the handler cancelled in an earlier run waits this many iterations of the event loop for the same to
# happen again. A TaskGroup or a race cancels at once, since the outcome that caused it is remembered too. Otherwise the
# cause was a timeout.
_CANCEL_ITERATIONS = 20
# How often a pause in place looks whether the handler has ended or was stopped.
_STOP_CHECK_S = 0.1
_MS = timedelta(milliseconds=1)


class Steps:
    """The steps of one run. `stopped` returns the error for a handler that the worker has stopped, or else None."""

    def __init__(
        self,
        run: Run,
        block: LeaseBlock,
        index: int,
        *,
        namespace: str,
        idempotency_key: str,
        stopped: Callable[[], Exception | None],
    ) -> None:
        self.run = run
        self.block = block
        # Such a run continues during a drain, because a snooze would fail its attempt.
        self.starts_once = block.settings_of(index).at_most_once_grace_ms > 0
        self.namespace = namespace
        self.idempotency_key = idempotency_key
        self.stopped = stopped
        # By name, the number of this run's calls whose errors are in the journal.
        self.repeats: Counter[str] = Counter()

    async def call(self, calls: Calls, name: str, function: "partial[Any]", policy: StepPolicy | None = None) -> Any:
        check_name(name)
        with checking():
            codec = StepCodec(function.func, max_bytes=MAX_STEP_RESULT_BYTES)
        await self.run.admit(calls)
        with self.run.operation("step", name) as operation:
            await self.run.wait_for_pauses(calls)
            if operation.is_nested:
                text = (
                    f"a handler cannot call the step {name!r} inside another step or a spawn, because a later"
                    " run could skip it unnoticed: call it from the handler itself"
                )
                self.run.end(PlainFailure(text, permanent=True))
            stored = await _Step(self, calls, name, operation, policy).result(function, codec)
        self.run.failures.supersede(Identity(STEP, name))
        try:
            # The first run decodes the stored value too, so that every run continues with an equal one.
            return codec.decode(bytes(stored))
        except Exception as error:  # noqa: BLE001 - the type's own validators may raise anything
            self.run.end(PlainFailure(f"the result of the step {name!r} cannot be read: {error}", permanent=True))


class _Step:
    """One call of a step by the handler, with all its tries. `_identity` is that of the current try."""

    def __init__(self, steps: Steps, calls: Calls, name: str, operation: Operation, policy: StepPolicy | None) -> None:
        self._steps = steps
        self._run = steps.run
        self._calls = calls
        self._operation = operation
        self._identity = Identity(STEP, name, steps.repeats[name])
        self._is_nested = in_step.get()
        self._policy = policy
        # The number of tries that have failed, in this run or earlier ones.
        self._failures = 0
        # The Unix time of the first try.
        self._began_s = sleeps.now_s()
        # A cancellation that `_ask` has delayed.
        self._cancellation: asyncio.CancelledError | None = None

    async def result(self, function: Callable[[], Any], codec: StepCodec) -> bytes:
        """Returns the step's encoded result, or raises its error."""
        while True:
            if (entry := await self._look_up()) is None:
                claim = await self._claim()
                outcome = claim.result if claim.completed else await self._perform(function, codec)
                if isinstance(outcome, bytes):
                    return self._unless_cancelled(outcome)
                await self._sleep(outcome)
            elif (pause_ms := stored_pause_ms(entry.error)) is not None:
                if not self._failures:
                    self._began_s = entry.start_time.ToMilliseconds() / 1000
                self._failures += 1
                await self._sleep(timedelta(milliseconds=pause_ms))
            elif not self._run.is_left_behind(entry):
                return await self._remembered(entry)
            else:
                self._failures, self._began_s = 0, sleeps.now_s()
            self._steps.repeats[self._identity.name] += 1
            self._identity = self._identity._replace(repeat=self._identity.repeat + 1)

    async def _look_up(self) -> child_pb2.JournalEntry | None:
        if (entry := self._run.journal.find(self._identity)) is not None and entry.concurrent:
            self._operation.is_concurrent = True
        return await self._run.look_up(self._calls, self._identity)

    def _unless_cancelled(self, stored: bytes) -> bytes:
        if self._cancellation is not None:
            if self._steps.stopped() is None and not self._is_nested:
                # This run would take the branch of a timeout, and all later runs that of the success.
                self._run.snooze(0, f"{self._identity} was cancelled just after it had succeeded")
            raise self._cancellation
        return stored

    async def _remembered(self, entry: child_pb2.JournalEntry) -> bytes:
        if entry.outcome == child_pb2.JOURNAL_OUTCOME_DONE:
            return entry.value
        if entry.outcome == child_pb2.JOURNAL_OUTCOME_RESULT_LOST:
            self._end_without_result(entry.error)
        try:
            if entry.error.details == INTERRUPTED and not isinstance(self._calls, BlockingCalls):
                for _ in range(_CANCEL_ITERATIONS):
                    await asyncio.sleep(0)
            raise rebuilt_error(entry.error)
        except BaseException as error:
            self._count_failure(error, is_concurrent=entry.concurrent, is_remembered=True)
            if was_last_try(entry.error):
                self._run.failures.add_exhausted(error, self._identity)
            raise

    async def _claim(self) -> dedup_pb2.ClaimResponse:
        run = self._run
        self._refuse_after_stop()
        if self._steps.block.draining and not (self._is_nested or self._steps.starts_once):
            await self._hand_over()
        self._operation.has_begun = True
        with checking():
            request = build(dedup_pb2.ClaimRequest, **self._fields(), **run.lease, keep_while_unfinished=True)
        claim: dedup_pb2.ClaimResponse = await self._ask(request)
        if not claim.claimed and not claim.completed:
            run.end(KeyBusy(request.key))
        run.recorded(self._identity)
        if claim.completed and run.journal.find(self._identity) is None:
            # The cluster has adopted a step that an earlier release stored without a journal.
            run.progressed()
        return claim

    async def _hand_over(self) -> NoReturn:
        reason = f"the worker is stopping, and leaves {self._identity} to another worker"
        await self._run.snooze_from_step(self._calls, self._operation, 0, reason)

    async def _perform(self, function: Callable[[], Any], codec: StepCodec) -> bytes | timedelta:
        """Calls the function under one claim. Returns its stored result, or the length of the sleep before a retry."""
        pause = None
        while True:
            outside = in_step.set(True)
            try:
                if pause is not None:
                    await self._pause_in_place(pause)
                if self._cancellation is not None:
                    raise self._cancellation
                self._refuse_after_stop()
                with transactions.installed.watching() as writes:
                    value = function()
                    if inspect.isawaitable(value) and not isinstance(self._calls, BlockingCalls):
                        value = await value
            except (Exception, asyncio.CancelledError) as error:
                if (pause := await self._pause_after(error)) is None:
                    await self._record_error(error)
                    raise
                self._abandon_after_handler()
                if self._may_suspend and self._run.begin_pause_if_alone(self._operation):
                    await self._ask(self._completion(b"", error=stored_error(error, pause // _MS)))
                    return pause
            else:
                return await self._store(value, codec, writes)
            finally:
                in_step.reset(outside)

    @property
    def _may_suspend(self) -> bool:
        return not (self._operation.is_nested or self._steps.starts_once)

    async def _pause_after(self, error: BaseException) -> timedelta | None:
        """Applies the retry policy to a try's error. Returns None if the handler gets that error."""
        policy, operation = self._policy, self._operation
        if policy is None or not isinstance(error, Exception) or self._is_over:
            return None
        report = report_of(error)
        # In place, a simulated clock would never reach the time for which the step is waiting.
        ends_run = not (operation.is_nested or operation.is_concurrent) or sleeps.is_clock_simulated()
        if report.snooze and ends_run and not (self._steps.starts_once or self._run.is_closed):
            await self._run.snooze_from_step(self._calls, operation, report.retry_after_ms / 1000, report.error)
        self._failures += not report.snooze
        if (pause_ms := policy.pause_ms(report, self._failures, (sleeps.now_s() - self._began_s) * 1000)) is None:
            self._run.failures.add_exhausted(error, self._identity)
            return None
        if not report.snooze:
            text = "try %d of %d of %s has failed, and the next follows in %.1f s: %s"
            logger.warning(text, self._failures, policy.max_attempts, self._identity, pause_ms / 1000, report.error)
        # The next try calls the same inner steps, and gets the results of those that have succeeded.
        self._run.used.difference_update(operation.inner)
        return pause_ms * _MS

    async def _sleep(self, length: timedelta) -> None:
        """Returns once the sleep after the current try is over. Raises Suspended."""
        run, operation, call = self._run, self._operation, sleeps.pause_after(self._identity)
        if await run.look_up(self._calls, call) is None and self._may_suspend:
            # If the journal has the pause, another branch may have begun a step before this run came to it.
            await run.wait_for(self._calls, lambda other: other.has_begun and other is not operation)
            operation.is_pausing = True
            await sleeps.check(run, call, length, self._ask)
        run.idle(operation)
        self._abandon_after_handler()

    async def _pause_in_place(self, length: timedelta) -> None:
        """Waits without giving up the claim or the slot. A stop, a drain or the handler's end ends the wait."""
        draining = Draining() if self._steps.starts_once else self._steps.block.draining
        left_s = length.total_seconds()
        if sleeps.is_clock_simulated():
            self._began_s, left_s = self._began_s - left_s, 0
        end_s = time.monotonic() + left_s
        while self._cancellation is None and not (self._is_over or self._run.is_closed):
            slice_s = max(0, min(end_s - time.monotonic(), _STOP_CHECK_S))
            if draining.wait(slice_s) if isinstance(self._calls, BlockingCalls) else await draining.await_(slice_s):
                await self._hand_over()
            if slice_s < _STOP_CHECK_S:
                break
        self._run.refuse_if_ended()
        self._abandon_after_handler()

    def _abandon_after_handler(self) -> None:
        """Allows no further try once the handler has ended. The step stays open, and so do the steps around it."""
        if self._run.is_closed:
            raise Suspended(f"the handler has ended, so {self._identity} gets no further try in this run")

    @property
    def _is_over(self) -> bool:
        return self._run.ending is not None or self._steps.stopped() is not None

    async def _store(self, value: object, codec: StepCodec, writes: transactions.Writes) -> bytes:
        try:
            # Such a function has had no effect, so its step stays open.
            reject_unevaluated(value, f"{self._identity} returned")
        except PlainFailure as error:
            self._run.end(error)
        try:
            stored = codec.encode(value)
        except Exception as error:  # noqa: BLE001 - the type's own serializers may raise anything
            lost = stored_error(error)
            await self._complete(writes, self._completion(b"null", error=lost, result_lost=True))
            self._end_without_result(lost)
        await self._complete(writes, self._completion(stored))
        return stored

    async def _complete(self, writes: transactions.Writes, request: dedup_pb2.CompleteRequest) -> None:
        async def send() -> None:
            await self._ask(request)
            if not request.step.result_lost:
                self._run.progressed()

        def on_commit() -> None:
            self._calls = blocking = BlockingCalls(self._run.calls)
            blocking.wait(send())

        if not writes.defer(on_commit, partial(self._run.used.discard, ("step", self._identity.name))):
            await send()

    async def _record_error(self, error: BaseException) -> None:
        run = self._run
        if isinstance(error, Snooze):
            run.failures.has_step_snoozed = True
            return
        if not self._is_over:
            self._operation.has_failed = True
            stored = stored_error(error, is_last_try=run.failures.is_exhausted(error, self._identity))
            await self._ask(self._completion(b"", error=stored))
            self._count_failure(error, is_concurrent=self._operation.is_concurrent, is_remembered=False)

    def _count_failure(self, error: BaseException, *, is_concurrent: bool, is_remembered: bool) -> None:
        self._steps.repeats[self._identity.name] += 1
        self._run.failures.add_step(error, self._identity, is_concurrent=is_concurrent, is_remembered=is_remembered)

    def _refuse_after_stop(self) -> None:
        if (stop := self._steps.stopped()) is not None:
            self._run.end(stop)

    def _end_without_result(self, why: child_pb2.StepError) -> NoReturn:
        text = f"{self._identity} has taken effect, but its result is lost: {why.message}. A replay continues with None"
        self._run.end(PlainFailure(text, permanent=True))

    def _completion(self, result: bytes, **outcome: Any) -> dedup_pb2.CompleteRequest:
        return dedup_pb2.CompleteRequest(**self._fields(**outcome), token=self._run.lease["token"], result=result)

    def _fields(self, **outcome: Any) -> dict[str, Any]:
        """Returns the fields that a claim and a completion share."""
        key = f"{self._steps.idempotency_key}/step/{self._identity.name}"
        step = child_pb2.StepCall(
            execution_id=self._run.lease["execution_id"],
            repeat=self._identity.repeat,
            concurrent=self._operation.is_concurrent,
            nested=self._operation.is_nested,
            **outcome,
        )
        return {"namespace": self._steps.namespace, "key": key, "step": step}

    async def _ask(self, request: Message) -> Any:
        """Sends a claim or a completion. Any error ends the run, lest the handler take it for the step's (J4)."""
        try:
            if isinstance(self._calls, BlockingCalls):
                return await self._run.ask(self._calls, request)
            return await self._ask_uninterrupted(request)
        except Exception as error:  # noqa: BLE001 - it is raised again
            self._run.end(error)

    async def _ask_uninterrupted(self, request: Message) -> Any:
        """Delays a cancellation until the response, so that the handler and the journal agree on the step's outcome.

        A stopped handler waits only for a completion, and only until it is cancelled a second time.
        """
        asking = asyncio.create_task(self._run.ask(self._calls, request))
        while not asking.done():
            try:
                await asyncio.wait([asking])
            except asyncio.CancelledError as cancellation:
                may_give_up = self._cancellation is not None or isinstance(request, dedup_pb2.ClaimRequest)
                if may_give_up and self._steps.stopped() is not None:
                    asking.cancel()
                    raise
                self._cancellation, self._operation.has_failed = cancellation, True
        return asking.result()
