"""Runs a handler's remembered steps (rules J3 to J6, J14, J16, J19, J20, J23).

Each try of a step claims a dedup key, and completes it with its outcome. A sleep lies between two tries. A step that
must not suspend the run *pauses in place* instead, and keeps its slot unless the whole run is idle.
"""

import asyncio
import inspect
import logging
import time
from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from functools import cached_property, partial
from typing import Any, NoReturn

from google.protobuf.message import Message

from raftsched.client.attempt import current
from raftsched.client.attempt.dedup import BlockingCalls, Calls, HandlerCalls, KeyBusy
from raftsched.client.attempt.draining import Draining
from raftsched.client.flows import sleeps, timeouts, transactions
from raftsched.client.flows.idle_runs import IdleWatch
from raftsched.client.flows.journal import STEP, Identity
from raftsched.client.flows.operations import Operation, in_operation, in_step, step_key
from raftsched.client.flows.ordering import Turn
from raftsched.client.flows.run import Run, check_name, checking
from raftsched.client.flows.step_errors import (
    INTERRUPTED,
    rebuilt_error,
    stored_error,
    stored_pause_ms,
    was_last_try,
    was_spared,
)
from raftsched.client.flows.step_retries import StepPolicy
from raftsched.client.flows.unclaimed import UnclaimedSteps
from raftsched.client.flows.values import StepCodec, StepCodecs
from raftsched.client.messages.failure_reports import PlainFailure, Report, report_of
from raftsched.client.messages.fields import build
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.messages.results import MAX_STEP_RESULT_BYTES, reject_unevaluated
from raftsched.client.outcomes import Snooze, StepFailed, Suspended
from raftsched.v1 import child_pb2, dedup_pb2

logger = logging.getLogger(__name__)

# A step that the handler cancelled in an earlier run waits this many iterations of the event loop for the same to
# happen again. A TaskGroup or a race cancels at once, since the outcome that caused it is remembered too. Otherwise the
# cause was a timeout.
_CANCEL_ITERATIONS = 20
# How often a pause in place looks whether the handler has ended or was stopped.
_STOP_CHECK_S = 0.1
_DONE = child_pb2.JOURNAL_OUTCOME_DONE
_MS = timedelta(milliseconds=1)


class Steps:
    """The steps of one run. `stopped` returns the error for a handler that the worker has stopped, or else None."""

    def __init__(
        self,
        run: Run,
        block: LeaseBlock,
        index: int,
        *,
        context: Callable[[], object],
        idempotency_key: str,
        stopped: Callable[[], Exception | None],
        awaits_cleanup: Callable[[], bool],
    ) -> None:
        self.run = run
        self.block = block
        self._settings = block.settings_of(index)
        self.starts_once = self._settings.at_most_once_grace_ms > 0
        self.namespace = self._settings.namespace
        # A weak reference to the handler's context, which owns this object.
        self.context = context
        self.idempotency_key = idempotency_key
        self.stopped = stopped
        self._awaits_cleanup = awaits_cleanup
        self._codecs = StepCodecs(max_bytes=MAX_STEP_RESULT_BYTES)
        self.idle_watch = IdleWatch(run)
        self.unclaimed = UnclaimedSteps(run, idempotency_key)
        # In a handler's process, nothing would claim a step that takes long.
        self.may_skip_claims = isinstance(run.calls, HandlerCalls)
        # By name, the number of this run's calls whose errors are in the journal.
        self.repeats: Counter[str] = Counter()
        # For a test cluster: the first error that the job's policy has kept from the handler.
        self.retried_error: BaseException | None = None

    @property
    def must_stay(self) -> bool:
        """Whether the run continues during pauses and drains. A snooze would fail its attempt, or repeat a send."""
        return self.starts_once or bool(self.run.loose_send)

    @cached_property
    def job_policy(self) -> StepPolicy | None:
        """The policy of the steps that have none of their own; None if the node does not send the job's."""
        return StepPolicy(self._settings.retry) if self._settings.HasField("retry") else None

    async def finish_before_cleanup(self, calls: Calls) -> None:
        """Waits for the tries in progress, if the run is cancelled and has a cleanup (J21)."""
        if self.run.operations.running and in_operation.get() is None and self._awaits_cleanup():
            await self.run.operations.wait_for(calls, lambda one: one.has_begun and one.can_end)

    async def call(self, calls: Calls, name: str, function: "partial[Any]", policy: StepPolicy | None = None) -> Any:
        try:
            return await self._call(calls, name, function, policy)
        except Exception:
            # At this error, a TaskGroup would cancel the other steps.
            await self.finish_before_cleanup(calls)
            raise

    async def _call(self, calls: Calls, name: str, function: "partial[Any]", policy: StepPolicy | None) -> Any:
        check_name(name)
        run, codec, call = self.run, self._codecs.of(function.func), Identity(STEP, name, self.repeats.get(name, 0))
        if run.may_delay_calls:
            with run.operations.entering():
                await self._enter(calls, call, run.journal.find(call))
        else:
            await run.admit(calls)
        if in_operation.get() is not None:
            text = (
                f"a handler cannot call the step {name!r} inside another step or a spawn, because a later"
                " run could skip it unnoticed: call it from the handler itself"
            )
            run.end(PlainFailure(text, permanent=True))
        if (done := run.go_past("step", name, call)) is not None:
            stored = done.value
        else:
            with run.operation("step", name) as operation:
                await run.wait_for_pauses(calls)
                stored = await _Step(self, calls, name, operation, policy).result(function, codec)
        run.failures.supersede(call)
        try:
            # The first run decodes the stored value too, so that every run continues with an equal one.
            return codec.decode(bytes(stored))
        except Exception as error:  # noqa: BLE001 - the type's own validators may raise anything
            self.run.end_unreadable(f"the result of the step {name!r}", error)

    async def _enter(self, calls: Calls, call: Identity, first: child_pb2.JournalEntry | None) -> None:
        """Waits until the step may begin. `first` is the entry of its first try."""
        try:
            await self.run.admit(calls)
            if first is None or not first.concurrent:
                await self.run.order.catch_up(calls, only_remembered=True)
        except asyncio.CancelledError:
            if first is not None and first.handled and first.error.details == INTERRUPTED:
                # The handler has cancelled the step as in an earlier run, only sooner.
                self.run.recorded(call)
                self.repeats[call.name] += 1
            raise


class _Step:
    """One call of a step by the handler, with all its tries. `_identity` is that of the current try."""

    def __init__(self, steps: Steps, calls: Calls, name: str, operation: Operation, policy: StepPolicy | None) -> None:
        self._steps = steps
        self._run = steps.run
        self._calls = calls
        self._operation = operation
        self._identity = Identity(STEP, name, steps.repeats[name])
        self._own_policy = policy
        # The number of tries that have failed, in this run or earlier ones, and of those that were spared.
        self._failures = self._spared = 0
        # The error of the latest try, with which the step gives up (J19).
        self._last_error: BaseException | child_pb2.StepError | None = None
        # The Unix time of the first try.
        self._began_s = sleeps.now_s()
        # A cancellation that is delayed until the journal has it.
        self._cancellation: asyncio.CancelledError | None = None
        # Whether that is the handler's reaction to another step's outcome, which later runs then repeat.
        self._is_overtaken = False
        # Whether the handler has put a timeout around the step, which a suspension would drop.
        self._is_in_timeout = False
        # The place of the step's outcome among those of concurrent steps (J18).
        self._turn: Turn | None = None
        # Whether the current try has begun without a claim (J23).
        self._is_unclaimed = False

    async def result(self, function: Callable[[], Any], codec: StepCodec) -> bytes:
        """Returns the step's encoded result, or raises its error."""
        try:
            return await self._outcome(function, codec)
        finally:
            if self._turn is not None:
                self._run.order.end(self._turn)
            if self._is_unclaimed and self._steps.stopped() is None:
                # A step that has snoozed has no completion.
                await self._run.claim_late(self._calls)

    async def _outcome(self, function: Callable[[], Any], codec: StepCodec) -> bytes:
        while True:
            if (entry := await self._look_up()) is None:
                claim = await self._claim()
                outcome = claim.result if claim.completed else await self._perform(function, codec, claim)
                if isinstance(outcome, bytes):
                    await self._await_turn()
                    return self._unless_cancelled(outcome)
                await self._pause(outcome, is_in_place=not self._operation.is_pausing)
            elif (pause_ms := stored_pause_ms(entry.error)) is not None:
                await self._resume_pause(entry, pause_ms)
            elif not self._run.is_left_behind(entry):
                return await self._remembered(entry)
            else:
                self._failures, self._spared, self._began_s = 0, 0, sleeps.now_s()
            self._steps.repeats[self._identity.name] += 1
            self._identity = self._identity._replace(repeat=self._identity.repeat + 1)

    async def _look_up(self) -> child_pb2.JournalEntry | None:
        if (entry := self._run.journal.find(self._identity)) is not None and entry.concurrent:
            self._operation.is_concurrent = True
        return await self._run.look_up(self._calls, self._identity)

    async def _await_turn(self) -> None:
        """Waits until the handler may get the stored outcome. Raises only a cancellation that later runs get too."""
        run, operation = self._run, self._operation
        if self._turn is None:
            return None
        if run.order.awaits_calls:
            # Those calls must not wait for this step.
            run.operations.idle(operation)
        while not self._is_overtaken:
            try:
                return await run.order.wait(self._calls, self._turn, is_concurrent=operation.is_concurrent)
            except asyncio.CancelledError as cancellation:
                if self._is_over or run.is_closed:
                    raise
                self._delay(cancellation)
        raise self._cancellation or asyncio.CancelledError

    def _delay(self, cancellation: asyncio.CancelledError) -> None:
        self._cancellation, self._is_overtaken = cancellation, self._run.order.is_reacting
        self._operation.has_failed = True

    def _unless_cancelled(self, stored: bytes) -> bytes:
        if self._cancellation is not None:
            if self._steps.stopped() is None:
                # This run would take the branch of a timeout, and all later runs that of the success.
                self._run.snooze(0, f"{self._identity} was cancelled just after it had succeeded")
            raise self._cancellation
        return stored

    async def _remembered(self, entry: child_pb2.JournalEntry) -> bytes:
        self._turn = self._run.order.remembered_turn(self._identity)
        if entry.outcome == _DONE:
            await self._await_turn()
            return entry.value
        if entry.outcome == child_pb2.JOURNAL_OUTCOME_RESULT_LOST:
            self._end_without_result(entry.error)
        try:
            await self._await_turn()
            if entry.error.details == INTERRUPTED and not isinstance(self._calls, BlockingCalls):
                if self._cancellation is not None:
                    raise self._cancellation
                for _ in range(_CANCEL_ITERATIONS):
                    await asyncio.sleep(0)
            raise rebuilt_error(entry.error, self._steps.context())
        except BaseException as error:
            is_last = was_last_try(entry.error)
            self._count_failure(error, is_concurrent=entry.concurrent, is_remembered=True, is_last_try=is_last)
            raise

    async def _claim(self) -> dedup_pb2.ClaimResponse:
        run = self._run
        self._refuse_after_stop()
        if self._steps.block.draining and not (self._steps.must_stay or self._is_giving_up):
            await self._hand_over()
        self._operation.has_begun = self._steps.idle_watch.has_claimed = True
        fields = self._fields(uses_own_key=True)
        with checking():
            request = build(dedup_pb2.ClaimRequest, **fields, **run.lease, keep_while_unfinished=True)
        self._is_unclaimed = await self._may_skip_claim()
        claim: dedup_pb2.ClaimResponse = (
            self._steps.unclaimed.begin(request, self._identity.name)
            if self._is_unclaimed
            else await self._ask(request)
        )
        if not claim.claimed and not claim.completed:
            run.end(KeyBusy(request.key))
        run.recorded(self._identity)
        if claim.completed and run.journal.find(self._identity) is None:
            # The cluster has adopted a step that an earlier release stored without a journal.
            run.progressed()
        return claim

    async def _may_skip_claim(self) -> bool:
        if self._identity.repeat or not self._steps.unclaimed.is_valid or self._run.journal.find(self._identity):
            return False
        if not isinstance(self._calls, BlockingCalls):
            try:
                # The other steps of a `gather` begin meanwhile, as they would during a claim.
                await asyncio.sleep(0)
            except asyncio.CancelledError as cancellation:
                if self._steps.stopped() is not None:
                    raise
                self._delay(cancellation)
        return self._steps.unclaimed.is_valid and not self._operation.is_concurrent

    async def _hand_over(self) -> NoReturn:
        reason = f"the worker is stopping, and leaves {self._identity} to another worker"
        await self._run.snooze_from_step(self._calls, self._operation, 0, reason)

    async def _perform(
        self, function: Callable[[], Any], codec: StepCodec, claim: dedup_pb2.ClaimResponse
    ) -> bytes | timedelta:
        """Makes the try that was claimed. Returns its stored result, or the pause before the next try."""
        snooze = None
        while True:
            outside, outer_key = in_step.set(True), step_key.set(claim.step_key)
            self._operation.key = None if current.running.get() is None else claim.step_key
            # A thread of the handler's own pool lacks the context variables.
            outer_context = current.running.set(self._steps.context())
            try:
                if snooze is not None:
                    await self._pause_in_place(snooze)
                if self._is_giving_up:
                    raise self._error_to_give_up_with()
                self._refuse_after_stop()
                with transactions.installed.watching() as writes:
                    value = function()
                    if inspect.isawaitable(value) and not isinstance(self._calls, BlockingCalls):
                        value = await value
            except (Exception, asyncio.CancelledError) as error:
                policy = self._own_policy or self._steps.job_policy
                if policy is None or not isinstance(error, Exception) or self._is_over:
                    await self._record_error(error, is_last_try=False)
                    raise
                await self._look_for_timeout()
                if (report := report_of(error)).snooze:
                    snooze = await self._snooze(report)
                elif (pause := await self._retry(error, report, policy, is_spared=claim.is_spared)) is not None:
                    return pause
                else:
                    await self._record_error(error, is_last_try=True)
                    raise
            else:
                return await self._store(value, codec, writes)
            finally:
                self._operation.key = None
                current.running.reset(outer_context)
                step_key.reset(outer_key)
                in_step.reset(outside)

    async def _look_for_timeout(self) -> None:
        try:
            self._is_in_timeout = await timeouts.is_in_timeout(self._calls)
        except asyncio.CancelledError as cancellation:
            self._delay(cancellation)

    @property
    def _may_suspend(self) -> bool:
        """False if the step pauses in place even when it runs alone."""
        return not (self._steps.must_stay or self._is_in_timeout)

    @property
    def _is_giving_up(self) -> bool:
        """Whether the function must not be called again, so that the next entry only records the step's end."""
        return self._cancellation is not None or (self._operation.gives_up and self._last_error is not None)

    def _error_to_give_up_with(self) -> BaseException:
        if isinstance(last := self._cancellation or self._last_error, BaseException):
            return last
        assert last is not None
        return rebuilt_error(last, self._steps.context())

    async def _snooze(self, report: Report) -> timedelta:
        """Ends the run with the function's snooze, or returns its length if the step must wait for it in place."""
        operation = self._operation
        # In place, a simulated clock would never reach the time for which the step is waiting.
        ends_run = not operation.is_concurrent or sleeps.is_clock_simulated()
        if ends_run and self._may_suspend and not (self._run.is_closed or operation.gives_up):
            await self._run.snooze_from_step(self._calls, operation, report.retry_after_ms / 1000, report.error)
        self._last_error = StepFailed(f"{self._identity} has given up: {report.error}", "raftsched.Snooze")
        return report.retry_after_ms * _MS

    async def _retry(
        self, error: Exception, report: Report, policy: StepPolicy, *, is_spared: bool
    ) -> timedelta | None:
        """Records a failed try, and returns the pause after it. Returns None instead if the handler gets its error."""
        operation, steps = self._operation, self._steps
        if operation.gives_up or not policy.retries(report):
            return None
        # In place, a simulated clock would never reach the end of the outage.
        is_endless = sleeps.is_clock_simulated() and (operation.is_concurrent or not self._may_suspend)
        is_spared = is_spared and not (steps.starts_once or is_endless)
        self._failures += 1
        self._spared += is_spared
        pause_ms, used = policy.pause_ms(report, self._failures), self._failures - self._spared
        if not is_spared and not policy.allows(used + 1, (sleeps.now_s() - self._began_s) * 1000 + pause_ms):
            self._run.failures.has_used_up_tries = True
            return None
        text = "%s has failed, with %d of %d tries used, and the next follows in %.1f s: %s"
        logger.warning(text, self._identity, used, policy.max_attempts, pause_ms / 1000, report.error)
        if self._may_suspend and not self._run.is_closed:
            self._run.operations.begin_pause_if_alone(operation)
        self._last_error, stored = error, stored_error(error, pause_ms, is_spared=is_spared, context=steps.context())
        await self._ask(self._completion(b"", error=stored, is_retried=True))
        if sleeps.is_clock_simulated() and self._own_policy is None and steps.retried_error is None:
            steps.retried_error = error
            error.add_note(
                f"The handler has not got this error: the job's policy gives {self._identity} {policy.max_attempts}"
                f" tries, over up to {policy.longest_wait()}. If the handler expects it, add {report.classes[0]!r} to"
                " the policy's non_retryable_errors."
            )
        return pause_ms * _MS

    async def _resume_pause(self, failed: child_pb2.JournalEntry, pause_ms: int) -> None:
        """Counts a try of an earlier run, and waits for what is left of the pause after it."""
        if not self._failures:
            self._began_s = failed.start_time.ToMilliseconds() / 1000
        self._failures += 1
        self._spared += was_spared(failed.error)
        self._last_error, journal = failed.error, self._run.journal
        left_ms = failed.end_time.ToMilliseconds() + pause_ms - sleeps.now_s() * 1000
        left = min(max(left_ms, 0), pause_ms) * _MS
        if journal.find(sleeps.pause_after(self._identity)) is not None:
            await self._pause(pause_ms * _MS, is_in_place=False)
        elif journal.find(self._identity._replace(repeat=self._identity.repeat + 1)) is None:
            await self._look_for_timeout()
            is_alone = self._may_suspend and self._run.operations.begin_pause_if_alone(self._operation)
            await self._pause(left, is_in_place=not is_alone)

    async def _pause(self, length: timedelta, *, is_in_place: bool) -> None:
        """Returns once the pause after the current try is over, or the step gives up. Raises Suspended."""
        run, operation, call = self._run, self._operation, sleeps.pause_after(self._identity)
        self._abandon_after_handler()
        if self._cancellation is not None:
            return
        if is_in_place:
            run.operations.idle(operation)
            try:
                await self._pause_in_place(length, is_recorded=True)
            except asyncio.CancelledError as cancellation:
                if self._is_over or run.is_closed:
                    raise
                self._cancellation, operation.has_failed = cancellation, True
            return
        if await run.look_up(self._calls, call) is None:
            # If the journal has the pause, another branch may have begun a step before this run came to it.
            await run.operations.wait_for(self._calls, lambda other: other.has_begun and other is not operation)
            operation.is_pausing = True
            await sleeps.check(run, call, length, self._ask)
        run.operations.idle(operation)
        self._abandon_after_handler()

    async def _pause_in_place(self, length: timedelta, *, is_recorded: bool = False) -> None:
        """Waits in the slot. A stop, a drain, the handler's end, or rule J19 or J20 ends the wait."""
        run, operation, watch = self._run, self._operation, self._steps.idle_watch
        draining = Draining() if self._steps.must_stay else self._steps.block.draining
        left_s = length.total_seconds()
        if sleeps.is_clock_simulated():
            self._began_s, left_s = self._began_s - left_s, 0
        end_s = time.monotonic() + left_s
        watch.set_pause(operation, end_s if is_recorded and not self._steps.must_stay else None)
        try:
            while not (self._is_giving_up or self._is_over or run.is_closed):
                slice_s = max(0, min((operation.pause_end_s or end_s) - time.monotonic(), _STOP_CHECK_S))
                if draining.wait(slice_s) if isinstance(self._calls, BlockingCalls) else await draining.await_(slice_s):
                    await self._hand_over()
                if slice_s < _STOP_CHECK_S:
                    break
                await watch.look(self._calls)
        finally:
            watch.set_pause(operation, None)
        run.refuse_if_ended()
        self._abandon_after_handler()

    def _abandon_after_handler(self) -> None:
        """Allows no further try once the handler has ended. The step stays open."""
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
        claims_next = self._steps.may_skip_claims and not self._operation.is_concurrent
        await self._complete(writes, self._last_completion(stored, claims_next=claims_next))
        return stored

    async def _complete(self, writes: transactions.Writes, request: dedup_pb2.CompleteRequest) -> None:
        async def send() -> None:
            self._steps.unclaimed.on_completed(await self._ask(request))
            if not request.step.result_lost:
                self._run.progressed()

        def on_commit() -> None:
            self._calls = blocking = BlockingCalls(self._run.calls)
            blocking.wait(send())

        if not writes.defer(on_commit, partial(self._run.operations.used.discard, ("step", self._identity.name))):
            await send()

    async def _record_error(self, error: BaseException, *, is_last_try: bool) -> None:
        run = self._run
        if isinstance(error, Snooze):
            run.failures.has_step_snoozed = True
            return
        if not self._is_over:
            self._operation.has_failed = True
            stored = stored_error(error, is_last_try=is_last_try, context=self._steps.context())
            await self._ask(self._last_completion(b"", error=stored))
            is_concurrent = self._operation.is_concurrent
            try:
                await self._await_turn()
            except asyncio.CancelledError as cancellation:
                error = cancellation
                raise
            finally:
                self._count_failure(error, is_concurrent=is_concurrent, is_remembered=False, is_last_try=is_last_try)

    def _count_failure(
        self, error: BaseException, *, is_concurrent: bool, is_remembered: bool, is_last_try: bool
    ) -> None:
        self._steps.repeats[self._identity.name] += 1
        self._run.failures.add_step(
            error, self._identity, is_concurrent=is_concurrent, is_remembered=is_remembered, is_last_try=is_last_try
        )
        self._run.siblings.mark(self._operation)

    def _refuse_after_stop(self) -> None:
        if (stop := self._steps.stopped()) is not None:
            self._run.end(stop)

    def _end_without_result(self, why: child_pb2.StepError) -> NoReturn:
        text = f"{self._identity} has taken effect, but its result is lost: {why.message}. Replay from that step"
        self._run.end(PlainFailure(text, permanent=True))

    def _last_completion(self, result: bytes, **outcome: Any) -> dedup_pb2.CompleteRequest:
        """Returns the completion with the outcome that the handler gets, and takes a turn for that."""
        self._turn = self._run.order.new_turn()
        return self._completion(result, end_order=self._turn.number if self._operation.is_concurrent else 0, **outcome)

    def _completion(self, result: bytes, **outcome: Any) -> dedup_pb2.CompleteRequest:
        if self._is_unclaimed:
            self._run.unsent_claim = None
        fields = self._fields(is_unclaimed=self._is_unclaimed, **outcome)
        return dedup_pb2.CompleteRequest(**fields, token=self._run.lease["token"], result=result)

    def _fields(self, **outcome: Any) -> dict[str, Any]:
        """Returns the fields that a claim and a completion share."""
        key = f"{self._steps.idempotency_key}/step/{self._identity.name}"
        step = child_pb2.StepCall(
            execution_id=self._run.lease["execution_id"],
            repeat=self._identity.repeat,
            concurrent=self._operation.is_concurrent,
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
                self._delay(cancellation)
        return asking.result()
