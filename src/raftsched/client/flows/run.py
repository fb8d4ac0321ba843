"""The state that all steps, spawns and waits of one run share, and the checks before each call and at the run's end.

Each operation is one coroutine. An async handler awaits it, and any other handler runs it through `BlockingCalls`, so
the handler's own iterables and functions always run in the handler's thread or process.
"""

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn
from weakref import WeakKeyDictionary

from google.protobuf.message import Message

from raftsched.client.attempt.dedup import BlockingCalls, Calls, ClientCall
from raftsched.client.attempt.notes import Notes
from raftsched.client.errors import (
    DisksNearlyFull,
    InvalidField,
    JournalMismatch,
    PermissionDenied,
    RaftschedError,
    is_refusal,
    permanent,
)
from raftsched.client.flows import transactions
from raftsched.client.flows.awaiters import gathers_of
from raftsched.client.flows.branches import current_task
from raftsched.client.flows.failures import Failures
from raftsched.client.flows.journal import CANCEL, CLEANUP, SPAWN, STEP, WAIT, Identity, Journal, is_settled
from raftsched.client.flows.journal_cache import JournalCache
from raftsched.client.flows.operations import Operation, Operations, Performing, in_operation, in_step, step_key
from raftsched.client.flows.ordering import Order
from raftsched.client.flows.siblings import Siblings
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.failure_reports import FinalFailure, PlainFailure, report_of
from raftsched.client.outcomes import PermanentError, Snooze, Suspended, UnknownPatch
from raftsched.client.tasks.unknown_fields import UnknownField, UnknownPart
from raftsched.client.transport.busy_loop import again_if_blocked
from raftsched.v1 import child_pb2, dedup_pb2
from raftsched.v1.child_pb2 import JournalEntry

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

logger = logging.getLogger(__name__)

_FULL_DISKS_SNOOZE_S = 30
_RECENT_PATCH_S = 3_600
_NEWER_CODE_SNOOZE_S = 5
# The cluster's limits; see child.proto.
_PAGE_ENTRIES = 1_000
_MAX_UNHANDLED = 1_000
_MAX_NAME_LENGTH = 150

# A cache lasts as long as its worker's connection to one cluster.
_caches = WeakKeyDictionary[Calls, JournalCache]()


class Run:
    """One run of a handler. The handler's threads and asyncio tasks share it.

    Invariant: once the run has an `ending`, every operation raises, and the worker reports that ending.
    """

    def __init__(self, calls: Calls, notes: Notes, *, execution_id: int, token: int, loose_send: str = "") -> None:
        self.calls = calls
        self.notes = notes
        self.lease: dict[str, Any] = {"execution_id": execution_id, "token": token}
        self.failures = Failures()
        # Whether the handler has declared that it ends early.
        self.ends_early = False
        # The task or handler of a loose send that this run has made (J17); empty if there is none.
        self.loose_send = loose_send
        # By key, the errors that the iterables of spawns have raised. The journal lacks them, so a later run would not
        # take the branch that catches one. Any new call but that spawn therefore ends the run with the error.
        self.spawn_errors: dict[str, Exception] = {}
        # The outcome that `end` has fixed, and the exception that the handler gets for it.
        self.ending: BaseException | None = None
        self._refusal: BaseException | None = None
        # Whether the handler has ended. Tasks or threads that it has started may still be running.
        self.is_closed = False
        self._has_concluded = False
        # The number of requests that the run has sent.
        self.requests = 0
        # The claim of the running step, if that has begun without one (J23).
        self.unsent_claim: dedup_pb2.ClaimRequest | None = None
        # Guards the fields below.
        self.lock = threading.Lock()
        self.journal = Journal()
        self.order = Order(self.journal)
        self.operations = Operations(self.lock)
        self.siblings = Siblings(self.operations)
        # The threads without the handler's context variables that have got a step's key.
        self._helpers: set[threading.Thread] = set()

    async def read_journal(self) -> None:
        """Reads the journal, before the handler starts. No timeout of the handler can then hit a remembered call."""
        cache = _caches.get(self.calls) or _caches.setdefault(self.calls, JournalCache())
        self.journal = await cache.read(self.lease["execution_id"], self._read_pages)
        self.order = Order(self.journal)

    async def _read_pages(self, start: int) -> list[child_pb2.GetJournalResponse]:
        request = child_pb2.GetJournalRequest(**self.lease, start=start, page_size=_PAGE_ENTRIES)
        pages: list[child_pb2.GetJournalResponse] = [await self.ask(self.calls, request)]
        while token := pages[-1].next_page_token:
            request.page_token = token
            pages.append(await self.ask(self.calls, request))
        return pages

    def end(self, ending: BaseException, refusal: BaseException | None = None) -> NoReturn:
        """Fixes the run's outcome, unless it has one. Raises that outcome, or `refusal` in its place."""
        if self._refusal is None:
            self.ending, self._refusal = ending, ending if refusal is None else refusal
        self._refuse(self._refusal)

    @staticmethod
    def _refuse(refusal: BaseException) -> NoReturn:
        if not isinstance(refusal, Suspended):
            raise refusal
        for gather in gathers_of(current_task()):
            if not gather.done():
                # With `return_exceptions=True`, the handler would take the suspension for a step's outcome.
                gather.set_exception(Suspended(*refusal.args))
        # A stored exception with a traceback would keep the variables of every waiting handler alive, in a cycle.
        raise Suspended(*refusal.args)

    def snooze(self, delay_s: float, reason: str) -> NoReturn:
        """Ends the run with a snooze. The handler gets Suspended, so that no `except Exception` starts a fallback."""
        self.end(Snooze(delay_s, reason), Suspended(reason))

    def suspend(self, wait: str) -> NoReturn:
        self.notes.set_wait(wait)
        self.end(Suspended(wait))

    def end_unreadable(self, subject: str, error: Exception) -> NoReturn:
        """Ends the run for a value that cannot be decoded. The handler must not take that for a failure of the work."""
        text = f"{subject} cannot be read: {error}"
        if not isinstance(error, UnknownPart):
            self.end(PlainFailure(text, permanent=True))
        if self.loose_send:
            self._end_for_loose_send()
        self.end(UnknownField(text), Suspended(text))

    def refuse_if_suspended(self) -> None:
        """A handler goes on after a suspension in a `finally` block, or if it catches that (J17)."""
        if isinstance(self._refusal, Suspended) and in_operation.get() is None and not self.is_closed:
            self._refuse(self._refusal)

    def note_send(self, handler: str) -> None:
        """Applies rule J17 to a job that the handler is about to create without a request id."""
        if in_operation.get() is None and not self.is_closed and self._refusal is None:
            self.loose_send = handler
            if self.journal.has_entries_ahead(is_concurrent=False):
                self._end_for_loose_send()

    def _end_for_loose_send(self) -> NoReturn:
        text = (
            f"This flow sends {self.loose_send} outside of a step, and would send it again after each wait, retry or"
            " restart. Send it in a step, as in ctx.step('name', task.send, ...), or give it a request id."
        )
        self.end(PermanentError(text))

    @property
    def may_delay_calls(self) -> bool:
        """Whether a new call may have to wait for another step."""
        return bool(self.operations.running or self.siblings.has_new_error or self.order.has_outcomes)

    async def admit(self, calls: Calls) -> None:
        """Begins any call of the handler. Raises if the run has ended."""
        if isinstance(calls, BlockingCalls):
            calls.refuse_event_loop()
            if self._helpers and threading.current_thread() in self._helpers:
                # It may have read the key for this call, and not for the step that was running.
                self._end_for_unknown_key()
        # After a timeout around `asyncio.gather`, the handler continues before all steps have recorded their errors.
        if self.operations.running:
            await self.operations.wait_for(calls, lambda operation: operation.has_failed or operation.is_pausing)
        if self.siblings.has_new_error and not (in_step.get() or self.is_closed):
            await self.siblings.end(calls)
        self.refuse_if_ended()
        if self.is_closed and not in_step.get():
            # The call would make the cluster take the run's failures for handled.
            raise PermanentError("the handler has ended, so the tasks that it has left running can make no more calls")

    def key_for_bare_thread(self) -> str | None:
        """Returns the value of `step_key` for a thread that lacks the handler's context variables (J16).

        Such a thread works for the step that runs alone. If it may work for any of several, this ends the run.
        """
        with self.lock:
            step = next((operation for operation in self.operations.running if operation.has_begun), None)
            if step is None or in_step.get():
                return step_key.get()
            if (key := step.key) is not None and not step.is_concurrent:
                self._helpers.add(threading.current_thread())
                return key
        return self._end_for_unknown_key()

    def _end_for_unknown_key(self) -> NoReturn:
        text = (
            "this thread cannot tell which step's idempotency key it needs: read the key in the step's function"
            " and pass it to the thread, or use run_idempotency_key"
        )
        self.end(PermanentError(text))

    def refuse_if_ended(self) -> None:
        if self._refusal is not None:
            self._refuse(self._refusal)

    async def wait_for_pauses(self, calls: Calls) -> None:
        """Waits for a pause that another thread has begun since `admit`. Raises if that has ended the run."""
        await self.operations.wait_for(calls, lambda operation: operation.is_pausing)
        self.refuse_if_ended()

    async def snooze_from_step(self, calls: Calls, operation: Operation, delay_s: float, reason: str) -> NoReturn:
        """Abandons a step, lets the other steps in progress finish, and then snoozes."""
        self.operations.idle(operation)
        await self.operations.wait_for(calls, lambda other: other.has_begun and other.can_end)
        self.snooze(delay_s, reason)

    def operation(self, kind: str, name: str | None = None) -> Performing:
        """Begins a step, spawn or wait, which lasts for the `with` block that must follow."""
        operation = Operation(kind, name)
        with self.lock:
            self.operations.begin(operation)
            self.failures.begin_call()
        return Performing(self.operations, operation)

    def go_past(self, kind: str, name: str | None, call: Identity) -> JournalEntry | None:
        """Returns the call's entry if it has succeeded alone. Such a call neither waits nor has a turn, so it needs no
        operation.
        """
        entry = self.journal.find(call)
        if entry is None or entry.outcome != child_pb2.JOURNAL_OUTCOME_DONE or entry.concurrent:
            return None
        with self.lock:
            self.operations.reserve(kind, name)
            self.failures.begin_call()
            self.journal.reach(call)
        return entry

    async def look_up(self, _calls: Calls, call: Identity) -> JournalEntry | None:
        """Returns the call's entry if that is settled (J1). Otherwise checks that the call may be sent (J6)."""
        with self.lock:
            if (entry := self.journal.find(call)) is not None:
                self.journal.reach(call)
                if is_settled(entry):
                    return entry
            missed = self.journal.missed_before(call)
        if entry is None and self.siblings.is_caller_too_late():
            text = f"{call} would overtake the calls that the handler has made since `gather` raised a step's error"
            logger.warning("a branch has ended: %s", text)
            raise PermanentError(text)
        if call.type == SPAWN:
            self.spawn_errors.pop(call.name, None)
        for error in [*self.spawn_errors.values()]:
            self.end(self._after_loose_send(error) or error)
        if missed is not None:
            self._leave_journal(missed, call)
        if entry is None and (patch := self.journal.unknown_patch(_is_recent)):
            self._leave_to_newer_code(patch)
        if call.type == WAIT and self.loose_send:
            self._end_for_loose_send()
        if call.type in (STEP, SPAWN, WAIT, CLEANUP):
            self.refuse_transaction(call)
        return None

    def refuse_transaction(self, call: object) -> None:
        if block := transactions.installed.open_block():
            text = (
                f"A rollback cannot undo {call}, which is inside {block}. Call it outside of the transaction, or open"
                " the transaction inside a step's function."
            )
            self.end(PermanentError(text))

    def is_left_behind(self, entry: JournalEntry) -> bool:
        """Whether the entry is a failure from inside another call, which this run does not make again (J1)."""
        return self.journal.is_in_settled_call(entry) and not self.operations.find(lambda one: one.kind == "spawn")

    def recorded(self, call: Identity) -> None:
        """Notes that the cluster has an entry for the call."""
        with self.lock:
            self.journal.reach(call)
        if call.type in (SPAWN, WAIT, CANCEL, CLEANUP) and self.journal.find(call) is None:
            self.progressed()

    def progressed(self) -> None:
        """Follows the cluster, which resets the attempts at a new spawn, wait or cancel, and at a step's success."""
        if not self.notes.has_reset_attempts:
            self.notes.reset_attempts()

    async def ask(self, calls: Calls, request: Message) -> Any:
        """Sends a request. A refusal fails the execution permanently, and any other error ends the run (J4)."""
        self.requests += 1
        if self.unsent_claim is not None:
            await self.claim_late(calls)
        try:
            return await calls.ask(sending(request))
        except DisksNearlyFull as error:
            # The parent is accepted work, so it must not use up its attempts until an operator has freed space.
            self.snooze(_FULL_DISKS_SNOOZE_S, str(error))
        except RaftschedError as error:
            error.permanent = is_refusal(error)
            if error.permanent or isinstance(error, PermissionDenied | InvalidField):
                raise
            self.end(error)

    async def claim_late(self, calls: Calls) -> None:
        """Records a step that has begun without a claim, and has no completion yet.

        That must precede any other call, whose failure the cluster would take for handled by a later step.
        """
        claim, self.unsent_claim = self.unsent_claim, None
        if claim is not None:
            try:
                await calls.ask(sending(claim))
            except RaftschedError as error:
                # The step has begun, so a refusal changes nothing.
                logger.debug("the late claim of %s has failed: %s", claim.key, error)

    @contextmanager
    def ending_at_errors(self) -> Iterator[None]:
        """Keeps the handler from going on after an error that the journal lacks."""
        try:
            with checking():
                yield
        except (RaftschedError, PermanentError) as error:
            self.end(error)

    async def close(self, calls: Calls, error: BaseException | None) -> None:
        """Waits for the steps whose outcomes must be stored before the handler's own."""
        self.is_closed = True
        # `asyncio.gather` raises while its other steps are in progress, and a retry would repeat those.
        awaits_all = isinstance(error, Exception)
        await self.operations.wait_for(
            calls, lambda one: one.can_end and (one.has_failed or one.is_pausing or (awaits_all and one.has_begun))
        )

    async def conclude(self, calls: Calls, error: BaseException | None, *, is_draining: bool) -> BaseException | None:
        """Takes what the handler has raised, or None after a return, and returns what to report. Safe to repeat."""
        if self.ending is None and not self._has_concluded:
            self._has_concluded = True
            await self.close(calls, error)
            if error is not None:
                reopened_steps = await self._name_unhandled(calls, error, is_draining=is_draining)
                if not isinstance(error, Snooze):
                    self._check_final(error, reopened_steps)
                elif not (is_draining or self.failures.has_step_snoozed):
                    self._check_snooze(reopened_steps)
            else:
                try:
                    self.check_return()
                except (JournalMismatch, Suspended):
                    return self.ending
        return error if self.ending is None else self.ending

    async def _name_unhandled(self, calls: Calls, error: BaseException, *, is_draining: bool) -> set[str]:
        """Tells the cluster which failed steps and children the handler has not handled, for a later run to repeat.

        Returns those steps. This is rule J10 of docs/journal-protocol.md.
        """
        steps, spawns = self.failures.unhandled(error)
        if not (is_draining and isinstance(error, Snooze)):
            steps |= self.failures.last_steps(is_journal_ahead=self.journal.has_entries_ahead(is_concurrent=False))
        if steps or spawns:
            await self._amend(
                calls, unhandled_steps=sorted(steps)[:_MAX_UNHANDLED], unhandled_spawns=sorted(spawns)[:_MAX_UNHANDLED]
            )
        return steps

    def _check_final(self, error: BaseException, reopened_steps: set[str]) -> None:
        """Makes the failure permanent if rule J14, J15 or J17 says so."""
        reason = self.failures.why_final(error, reopened_steps)
        if reason and self.ending is None and not report_of(error).permanent:
            self.ending = FinalFailure(error, reason, is_last_attempt=self.failures.has_used_up_tries)
        self.ending = self.ending or self._after_loose_send(error)

    def _after_loose_send(self, error: BaseException) -> FinalFailure | None:
        """Returns a permanent failure in place of an error whose retry would repeat a loose send."""
        if not (self.loose_send and self.failures.calls and isinstance(error, Exception)):
            return None
        if (report := report_of(error)).permanent or report.snooze:
            return None
        return FinalFailure(error, f"this flow sends {self.loose_send} outside of a step, which a retry would repeat")

    def _check_snooze(self, reopened_steps: set[str]) -> None:
        """Applies rule J11."""
        if call := self.failures.final_failure(reopened_steps):
            text = (
                f"The handler may snooze forever, because it has gone past the failure of {call}, which every later run"
                " gets again. Repeat that call in a loop with a wait, or snooze inside a step."
            )
            self.ending = PermanentError(text)

    def check_return(self) -> None:
        """Ends a run that returns, or continues as new, before it has repeated the journal (J6)."""
        if not self.ends_early and (missed := self.journal.missed_at_return()) is not None:
            self._leave_journal(missed, None)

    def _leave_journal(self, missed: JournalEntry, call: Identity | None) -> NoReturn:
        """Applies rule J7 to a call, or with None to the handler's return."""
        text = (
            f"This run has {'returned' if call is None else f'come to {call}'} without reaching {Identity.of(missed)},"
            f" which is entry {missed.position} of its journal. Read changing values in a step, change code with"
            " patched(), and end early with end_early()."
        )
        self.mismatch(missed, call, text)

    def mismatch(self, entry: JournalEntry, call: Identity | None, text: str) -> NoReturn:
        """Ends a run that differs from this entry, unless it only lacks a recent patch."""
        for patch in self.journal.patches_passed_over(call):
            if _is_recent(patch):
                self._leave_to_newer_code(patch)
        self.end(JournalMismatch(text, metadata={"position": str(entry.position)}))

    def _leave_to_newer_code(self, patch: JournalEntry) -> NoReturn:
        reason = f"this worker's code lacks the patch {patch.name!r}"
        self.end(UnknownPatch(_NEWER_CODE_SNOOZE_S, reason), Suspended(reason))

    async def _amend(self, calls: Calls, **fields: Any) -> None:
        """A failure is only logged, because it must not replace the handler's own outcome."""
        try:
            await calls.ask(sending(child_pb2.AmendJournalRequest(**self.lease, **fields)))
        except RaftschedError as error:
            logger.warning("the journal could not be amended with %s: %s", fields, error)


def _is_recent(patch: JournalEntry) -> bool:
    return abs(time.time() - patch.start_time.seconds) < _RECENT_PATCH_S


def check_name(name: str) -> None:
    """Checks the name of a step or a patch."""
    if not isinstance(name, str) or not 0 < len(name) <= _MAX_NAME_LENGTH:
        raise permanent(InvalidField(f"must be a string of 1 to {_MAX_NAME_LENGTH} characters", field="name"))


class checking:
    """Makes an invalid argument fail the execution permanently, as the cluster's refusals do."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, InvalidField):
            error.permanent = True


def sending(request: Message) -> ClientCall[Any]:
    return partial(_send, request)


async def _send(request: Message, client: "Client") -> Any:
    """Every such request is safe to repeat. The worker's loop may be blocked for longer than a call's timeout (W24)."""
    return await again_if_blocked(partial(_send_once, request, client), ClientRpc(client).timeout_s)


async def _send_once(request: Message, client: "Client") -> Any:
    method = type(request).__name__.removesuffix("Request")
    if isinstance(request, dedup_pb2.ClaimRequest | dedup_pb2.CompleteRequest):
        return await ClientRpc(client).change_key(lambda stubs: getattr(stubs.dedup, method), request)
    if isinstance(request, child_pb2.ListChildrenRequest):
        # The same client has read the journal and made the handler's waits, so this read sees all that those have seen.
        request.read.CopyFrom(ClientRpc(client).read_options(False))
    return await ClientRpc(client).call(lambda stubs: getattr(stubs.children, method), request)
