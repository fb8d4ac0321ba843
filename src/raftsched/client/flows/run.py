"""The state that all steps, spawns and waits of one run share, and the checks before each call and at the run's end.

Each operation is one coroutine. An async handler awaits it, and any other handler runs it through `BlockingCalls`, so
the handler's own iterables and functions always run in the handler's thread or process.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from google.protobuf.message import Message

from raftsched.client.attempt.dedup import BlockingCalls, Calls
from raftsched.client.attempt.notes import Notes
from raftsched.client.errors import (
    DisksNearlyFull,
    InvalidField,
    JournalMismatch,
    PermissionDenied,
    RaftschedError,
    is_refusal,
)
from raftsched.client.flows import transactions
from raftsched.client.flows.awaiters import is_left_by_gather
from raftsched.client.flows.branches import Branches, current_caller, current_task, is_called_by_worker
from raftsched.client.flows.failures import Failures
from raftsched.client.flows.journal import CANCEL, SPAWN, STEP, WAIT, Identity, Journal, is_settled
from raftsched.client.flows.ordering import Order, let_react
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages.failure_reports import FinalFailure, PlainFailure, report_of
from raftsched.client.outcomes import Paused, PermanentError, Snooze, Suspended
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
# A run frees its slot for a pause of this length, once the handler has had `_IDLE_S` to make another call (J20).
_LONG_PAUSE_S = 30
_IDLE_S = 1
# The cluster's limits; see child.proto.
_PAGE_ENTRIES = 1_000
_MAX_UNHANDLED = 1_000
_MAX_NAME_LENGTH = 150

in_step: ContextVar[bool] = ContextVar("raftsched_in_step", default=False)
# The idempotency key of the step that is running; empty outside of one, and for a step that has the run's key (J16).
step_key: ContextVar[str] = ContextVar("raftsched_step_key", default="")
_in_operation: "ContextVar[Operation | None]" = ContextVar("raftsched_in_operation", default=None)


@dataclass(eq=False, slots=True)
class Operation:
    """A step, spawn or wait in progress."""

    kind: str
    name: str | None
    # The step whose function, or the spawn whose iterable, has called it.
    outer: "Operation | None" = field(default_factory=_in_operation.get)
    # Whether another operation has been in progress at the same time.
    is_concurrent: bool = False
    # For a step: whether its claim was sent, and whether it has failed and only its error remains to be recorded.
    has_begun: bool = False
    has_failed: bool = False
    # For a step: whether it is between two tries, and its sleep may yet suspend the run.
    is_pausing: bool = False
    # For a step whose pause in place a later run could continue: the end of that pause, by the monotonic clock.
    pause_end_s: float | None = None
    # For a step: whether it was in progress when a step that the handler itself had called raised its error.
    is_left_behind: bool = False
    # For a step: whether it must begin no further try (J19).
    gives_up: bool = False
    # For a step that was called with the handler's context variables: its idempotency key, during a try.
    key: str | None = None
    # Each is resolved when the operation ends, or clears one of the flags above.
    waiters: list[Future[None]] = field(default_factory=list)
    loop: asyncio.AbstractEventLoop | None = field(default_factory=asyncio._get_running_loop)
    task: "asyncio.Task[Any] | None" = field(default_factory=current_task)

    @property
    def is_nested(self) -> bool:
        return self.outer is not None

    @property
    def can_end(self) -> bool:
        """False if the handler has left the operation behind in an event loop that has stopped."""
        return self.loop is None or self.loop.is_running()


class Run:
    """One run of a handler. The handler's threads and asyncio tasks share it.

    Invariant: once the run has an `ending`, every operation raises, and the worker reports that ending.

    Invariant: a wait runs beside no other operation. The cluster keeps only one wait for an execution, and a suspension
    would abandon the other operation halfway. For the same reason, no step begins while another `is_pausing`.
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
        self.order = Order()
        # The outcome that `end` has fixed, and the exception that the handler gets for it.
        self.ending: BaseException | None = None
        self._refusal: BaseException | None = None
        # Whether the handler has ended. Tasks or threads that it has started may still be running.
        self.is_closed = False
        self._has_concluded = False
        self.has_claimed = False
        # Guards the fields below.
        self.lock = threading.Lock()
        self.journal = Journal()
        self._running: set[Operation] = set()
        # The steps among those that were in progress when another step's error reached the handler.
        self._siblings: set[Operation] = set()
        self._branches = Branches()
        # Whether a concurrent step has raised its error since the handler's own latest call.
        self._has_new_error = False
        # The numbers of the calls that wait for the siblings, and of the operations that have ended.
        self._held = self._ended = 0
        # When the steps that pause in place next look whether the run is idle, by the monotonic clock.
        self._next_look_s = 0.0
        # The asyncio tasks and threads whose steps wait to become operations, each with a future for that wait's end.
        self._entering: dict[asyncio.Task[Any] | threading.Thread, Future[None]] = {}
        # The threads without the handler's context variables that have got a step's key.
        self._helpers: set[threading.Thread] = set()
        # The kind, and the key or name, of each spawn and step that is in progress or has succeeded.
        self.used: set[tuple[str, str | None]] = set()

    async def read_journal(self) -> None:
        """Reads the journal, before the handler starts. No timeout of the handler can then hit a remembered call."""
        request = child_pb2.GetJournalRequest(**self.lease, page_size=_PAGE_ENTRIES)
        entries: list[JournalEntry] = []
        while True:
            page: child_pb2.GetJournalResponse = await self.ask(self.calls, request)
            entries += page.entries
            if not page.next_page_token:
                break
            request.page_token = page.next_page_token
        self.journal, self.order = Journal(entries), Order(entries)

    def end(self, ending: BaseException, refusal: BaseException | None = None) -> NoReturn:
        """Fixes the run's outcome, unless it has one. Raises that outcome, or `refusal` in its place."""
        if self._refusal is None:
            self.ending, self._refusal = ending, ending if refusal is None else refusal
        self._refuse(self._refusal)

    @staticmethod
    def _refuse(refusal: BaseException) -> NoReturn:
        # A stored exception with a traceback would keep the variables of every waiting handler alive, in a cycle.
        raise Suspended(*refusal.args) if isinstance(refusal, Suspended) else refusal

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
        """A handler goes on after a suspension in a `finally` block, or if a `gather` returns it as a result (J17)."""
        if isinstance(self._refusal, Suspended) and _in_operation.get() is None and not self.is_closed:
            self._refuse(self._refusal)

    def note_send(self, handler: str) -> None:
        """Applies rule J17 to a job that the handler is about to create without a request id."""
        if _in_operation.get() is None and not self.is_closed and self._refusal is None:
            self.loose_send = handler
            if self.journal.has_entries_ahead(is_concurrent=False):
                self._end_for_loose_send()

    def _end_for_loose_send(self) -> NoReturn:
        text = (
            f"This flow sends {self.loose_send} outside of a step, and would send it again after each wait, retry or"
            " restart. Send it in a step, as in ctx.step('name', task.send, ...), or give it a request id."
        )
        self.end(PermanentError(text))

    async def admit(self, calls: Calls) -> None:
        """Begins any call of the handler. Raises if the run has ended."""
        if isinstance(calls, BlockingCalls):
            calls.refuse_event_loop()
            if self._helpers and threading.current_thread() in self._helpers:
                # It may have read the key for this call, and not for the step that was running.
                self._end_for_unknown_key()
        # After a timeout around `asyncio.gather`, the handler continues before all steps have recorded their errors.
        await self.wait_for(calls, lambda operation: operation.has_failed or operation.is_pausing)
        if (self._siblings or self._has_new_error) and not (in_step.get() or self.is_closed):
            await self._end_siblings(calls)
        self.refuse_if_ended()
        if self.is_closed and not in_step.get():
            # The call would make the cluster take the run's failures for handled.
            raise PermanentError("the handler has ended, so the tasks that it has left running can make no more calls")

    def key_for_bare_thread(self) -> str:
        """Returns the step key for a thread that lacks the handler's context variables; empty for the run's (J16).

        Such a thread works for the step that runs alone. If it may work for any of several, this ends the run.
        """
        with self.lock:
            step = next((operation for operation in self._running if operation.has_begun), None)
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

    def mark_siblings(self, failed: Operation) -> None:
        """Notes the steps that are in progress when this step's error reaches the handler."""
        if not failed.is_concurrent:
            return
        is_own = is_called_by_worker()
        with self.lock:
            self._siblings.update(one for one in self._running if one.kind == "step" and one is not failed)
            for sibling in self._siblings if is_own else ():
                sibling.is_left_behind = True
            self._has_new_error = True
            self._branches.note_error()

    async def _end_siblings(self, calls: Calls) -> None:
        """A new call may be a compensation, which no try of an earlier step must overtake (J19).

        The call waits for those steps. They give up only if the handler has left them behind, since one that takes
        outcomes one by one still wants the others, and a branch's call is more often unrelated to them.
        """
        if self._branches.has_caller() or is_left_by_gather(current_task()):
            await self._wait_for_siblings(calls)
            return
        with self.lock:
            for one in self._siblings:
                one.gives_up = one.gives_up or one.is_left_behind or is_left_by_gather(one.task)
        # A task that a `gather` has left behind goes on to its next steps, and the call must follow those too. They
        # keep their tries, because they may be that task's own compensation.
        while True:
            ended = self._ended
            await let_react(calls)
            if ended != self._ended:
                # That step's task has had less than the whole time to come to its next call.
                continue
            with self.lock:
                self._siblings.update(
                    one for one in self._running if one.kind == "step" and is_left_by_gather(one.task)
                )
                has_siblings = any(one.can_end for one in self._siblings)
            if has_siblings:
                await self._wait_for_siblings(calls)
            elif (entered := self._left_behind_entry()) is not None:
                await asyncio.wait([asyncio.wrap_future(entered)])
            else:
                self._has_new_error = False
                return

    async def _wait_for_siblings(self, calls: Calls) -> None:
        with self.lock:
            self._held += 1
        try:
            await self.wait_for(calls, lambda operation: operation in self._siblings and operation.can_end)
        finally:
            with self.lock:
                self._held -= 1

    @contextmanager
    def entering(self) -> Iterator[None]:
        """Encloses what a step waits for before it becomes an operation."""
        caller = current_caller()
        self._entering[caller] = Future()
        try:
            yield
        finally:
            self._entering.pop(caller).set_result(None)

    def _left_behind_entry(self) -> Future[None] | None:
        loop = asyncio._get_running_loop()
        for caller, entered in self._entering.copy().items():
            if isinstance(caller, asyncio.Task) and caller.get_loop() is loop and is_left_by_gather(caller):
                return entered
        return None

    def refuse_if_ended(self) -> None:
        if self._refusal is not None:
            self._refuse(self._refusal)

    async def wait_for_pauses(self, calls: Calls) -> None:
        """Waits for a pause that another thread has begun since `admit`. Raises if that has ended the run."""
        await self.wait_for(calls, lambda operation: operation.is_pausing)
        self.refuse_if_ended()

    def begin_pause_if_alone(self, operation: Operation) -> bool:
        """Holds other calls back until `idle`, unless the step is concurrent. Returns whether it does."""
        with self.lock:
            operation.is_pausing = not operation.is_concurrent
        return operation.is_pausing

    def idle(self, operation: Operation) -> None:
        """Notes that a step has no try and no pause in progress, so that no other call waits for it."""
        with self.lock:
            operation.has_begun = operation.has_failed = operation.is_pausing = False
        self._wake_waiters(operation)

    def set_pause(self, operation: Operation, end_s: float | None) -> None:
        """Notes that a step pauses in place until then, or with None that it no longer does."""
        with self.lock:
            operation.pause_end_s, self._next_look_s = end_s, time.monotonic() + _IDLE_S

    def idle_steps(self) -> list[Operation]:
        """Returns the steps in progress if all are in long pauses, and rule J20 applies. It looks once in `_IDLE_S`."""
        with self.lock:
            if (now_s := time.monotonic()) < self._next_look_s:
                return []
            self._next_look_s = now_s + _IDLE_S
            return [*self._running] if self._is_idle() else []

    def _is_idle(self) -> bool:
        """A call that is held may be a compensation, which a later run could begin before these steps (J19)."""
        long_s = time.monotonic() + _LONG_PAUSE_S
        return not (self._held or self.loose_send or self.is_closed) and all(
            (one.pause_end_s or 0) >= long_s for one in self._running
        )

    def leave_pauses(self) -> None:
        """Snoozes until the first pause ends, if the run is still idle. A run that was woken early ends that pause."""
        with self.lock:
            if not self._is_idle():
                return
            first, now_s = min(self._running, key=lambda one: one.pause_end_s or 0), time.monotonic()
            if self.has_claimed:
                paused = Paused((first.pause_end_s or 0) - now_s, first.name or "")
                self.end(paused, Suspended(f"the next try of the step {first.name!r}"))
            first.pause_end_s = now_s

    async def snooze_from_step(self, calls: Calls, operation: Operation, delay_s: float, reason: str) -> NoReturn:
        """Abandons a step, lets the other steps in progress finish, and then snoozes."""
        self.idle(operation)
        await self.wait_for(calls, lambda other: other.has_begun and other.can_end)
        self.snooze(delay_s, reason)

    @contextmanager
    def operation(self, kind: str, name: str | None = None) -> Iterator[Operation]:
        """Keeps a wait apart from other operations, and reserves the key or name. One that raises may be repeated."""
        operation = Operation(kind, name)
        with self.lock:
            if kind != "step":
                refuse_in_step(kind)
            # Any one of the others will do: if there are several, all are concurrent already, and none is a wait.
            other = next(iter(self._running), None)
            if other is not None and "wait" in (kind, other.kind):
                raise PermanentError("a wait cannot run beside another wait, spawn or step: call them in turn")
            if name is not None and (kind, name) in self.used:
                word = "key" if kind == "spawn" else "name"
                raise PermanentError(
                    f"this run already has a {kind} with the {word} {name!r}. Only the first {kind} for a {word} takes"
                    f" effect, so give each its own {word}, such as f'page-{{number}}'"
                )
            if other is not None:
                other.is_concurrent = operation.is_concurrent = True
            elif kind == "step" and self._entering:
                # A later run may begin the waiting step first.
                operation.is_concurrent = True
            self.used.add((kind, name))
            self._running.add(operation)
            self.failures.begin_call()
        outside = _in_operation.set(operation)
        try:
            yield operation
        except BaseException:
            self.used.discard((kind, name))
            raise
        finally:
            with self.lock:
                self._running.remove(operation)
                self._siblings.discard(operation)
                self._ended += 1
                self._next_look_s = time.monotonic() + _IDLE_S
            self._wake_waiters(operation)
            _in_operation.reset(outside)

    def _wake_waiters(self, operation: Operation) -> None:
        with self.lock:
            waiters, operation.waiters = operation.waiters, []
        for waiter in waiters:
            if waiter.set_running_or_notify_cancel():
                waiter.set_result(None)

    @property
    def has_operations(self) -> bool:
        return bool(self._running)

    async def wait_for(self, calls: Calls, is_awaited: Callable[[Operation], bool]) -> None:
        """Waits until no such operation is in progress."""
        while True:
            with self.lock:
                if (operation := next(filter(is_awaited, self._running), None)) is None:
                    return
                operation.waiters.append(ended := Future[None]())
            if isinstance(calls, BlockingCalls):
                ended.result()
            else:
                await asyncio.wrap_future(ended)

    async def look_up(self, _calls: Calls, call: Identity) -> JournalEntry | None:
        """Returns the call's entry if that is settled (J1). Otherwise checks that the call may be sent (J6)."""
        with self.lock:
            entry, missed = self.journal.find(call), self.journal.missed_before(call)
            if entry is not None:
                self.journal.reach(call)
                if is_settled(entry):
                    return entry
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
        if call.type in (STEP, SPAWN, WAIT) and (block := transactions.installed.open_block()):
            text = (
                f"A rollback cannot undo {call}, which is inside {block}. Call it outside of the transaction, or open"
                " the transaction inside a step's function."
            )
            self.end(PermanentError(text))
        return None

    def is_left_behind(self, entry: JournalEntry) -> bool:
        """Whether the entry is a failure from inside another call, which this run does not make again (J1)."""
        with self.lock:
            return self.journal.is_in_settled_call(entry) and not any(one.kind == "spawn" for one in self._running)

    def recorded(self, call: Identity) -> None:
        """Notes that the cluster has an entry for the call."""
        with self.lock:
            self.journal.reach(call)
        if call.type in (SPAWN, WAIT, CANCEL) and self.journal.find(call) is None:
            self.progressed()

    def progressed(self) -> None:
        """Follows the cluster, which resets the attempts at a new spawn, wait or cancel, and at a step's success."""
        if not self.notes.has_reset_attempts:
            self.notes.reset_attempts()

    async def ask(self, calls: Calls, request: Message) -> Any:
        """Sends a request. A refusal fails the execution permanently, and any other error ends the run (J4)."""
        try:
            return await calls.ask(partial(_send, request))
        except DisksNearlyFull as error:
            # The parent is accepted work, so it must not use up its attempts until an operator has freed space.
            self.snooze(_FULL_DISKS_SNOOZE_S, str(error))
        except RaftschedError as error:
            error.permanent = is_refusal(error)
            if error.permanent or isinstance(error, PermissionDenied | InvalidField):
                raise
            self.end(error)

    async def close(self, calls: Calls, error: BaseException | None) -> None:
        """Waits for the steps whose outcomes must be stored before the handler's own."""
        self.is_closed = True
        # `asyncio.gather` raises while its other steps are in progress, and a retry would repeat those.
        awaits_all = isinstance(error, Exception)
        await self.wait_for(
            calls, lambda one: one.can_end and (one.has_failed or one.is_pausing or (awaits_all and one.has_begun))
        )

    async def conclude(self, calls: Calls, error: BaseException | None, *, is_draining: bool) -> BaseException | None:
        """Takes what the handler has raised, or None after a return, and returns what to report. Safe to repeat."""
        if self.ending is None and not self._has_concluded:
            self._has_concluded = True
            await self.close(calls, error)
            if error is not None:
                reopened_steps = await self._name_unhandled(calls, error)
                if not isinstance(error, Snooze):
                    self._check_final(error, reopened_steps)
                elif not (is_draining or self.failures.has_step_snoozed):
                    self._check_snooze(reopened_steps)
            else:
                try:
                    self._check_return()
                except (JournalMismatch, Suspended):
                    return self.ending
        return error if self.ending is None else self.ending

    async def _name_unhandled(self, calls: Calls, error: BaseException) -> set[str]:
        """Tells the cluster which failed steps and children the handler's error comes from, for a retry to repeat.

        Returns those steps. This is rule J10 of docs/journal-protocol.md.
        """
        steps, spawns = self.failures.unhandled(error)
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

    def _check_return(self) -> None:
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
        self.snooze(_NEWER_CODE_SNOOZE_S, f"this worker's code lacks the patch {patch.name!r}")

    async def _amend(self, calls: Calls, **fields: Any) -> None:
        """A failure is only logged, because it must not replace the handler's own outcome."""
        try:
            await calls.ask(partial(_send, child_pb2.AmendJournalRequest(**self.lease, **fields)))
        except RaftschedError as error:
            logger.warning("the journal could not be amended with %s: %s", fields, error)


def _is_recent(patch: JournalEntry) -> bool:
    return abs(time.time() - patch.start_time.seconds) < _RECENT_PATCH_S


def refuse_in_step(verb: str) -> None:
    if in_step.get():
        raise PermanentError(f"a step cannot {verb}, because later runs skip the step: {verb} after it")


def check_name(name: str) -> None:
    """Checks the name of a step or a patch."""
    with checking():
        if not isinstance(name, str) or not 0 < len(name) <= _MAX_NAME_LENGTH:
            raise InvalidField(f"must be a string of 1 to {_MAX_NAME_LENGTH} characters", field="name")


@contextmanager
def checking() -> Iterator[None]:
    """Makes an invalid argument fail the execution permanently, as the cluster's refusals do."""
    try:
        yield
    except InvalidField as error:
        error.permanent = True
        raise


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
