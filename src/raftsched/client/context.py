"""`Context`, the object through which a handler reads its execution's details and calls back to the cluster."""

import json
import threading
import weakref
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, ParamSpec, TypeVar, cast, overload

from raftsched.client.attempt import current
from raftsched.client.attempt.children import Children
from raftsched.client.attempt.dedup import BlockingCalls, Calls, Dedup
from raftsched.client.attempt.draining import Draining
from raftsched.client.attempt.notes import Notes
from raftsched.client.attempt.retrying_steps import RetryingSteps
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.calls.workflow_calls import WorkflowCalls
from raftsched.client.errors import InvalidField, JobStateForbids, LeaseOver, RaftschedError, ResultRemoved
from raftsched.client.flows.operations import step_key
from raftsched.client.flows.run import Run, checking
from raftsched.client.messages.fields import enum_value
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.messages.results import MAX_RESULT_BYTES
from raftsched.client.outcomes import Suspended
from raftsched.client.tracing import trace_headers
from raftsched.client.types.policies import RetryPolicy
from raftsched.client.types.progress import Progress, progress_report, progress_value
from raftsched.client.types.values import JobSpec, Upstream, UpstreamState
from raftsched.v1 import worker_pb2

if TYPE_CHECKING:
    from raftsched.client.attempt.family import Family
    from raftsched.client.tasks.task import TaskCall

P = ParamSpec("P")
R = TypeVar("R")

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
# The longest key of `claim_start`. The rest of a deduplication key's 200 characters is for the execution's id.
_MAX_START_KEY_LENGTH = 150
# How long the cluster keeps the record of a start at least. It extends that time until the execution has ended.
_KEEP_START = timedelta(seconds=10)
_event_lock = threading.Lock()
_scan_json = json.JSONDecoder().raw_decode


class StopReason(StrEnum):
    """Why a worker stopped a handler. The worker discards the handler's outcome, unless the reason is CANCELLED."""

    # A caller cancelled the execution. It is not retried, but it succeeds if the handler returns anyway.
    CANCELLED = "CANCELLED"
    RUN_TIMEOUT = "RUN_TIMEOUT"
    # The lease has expired or may have, so another worker may be running the execution.
    LEASE_LOST = "LEASE_LOST"
    # The job's next occurrence replaced the execution, under the overlap policy REPLACE.
    REPLACED = "REPLACED"
    # The worker is stopping, and its grace period is over. The execution runs again, and no failure is counted.
    SHUTDOWN = "SHUTDOWN"


# The reasons after which a flow's cleanups start.
CANCELS = (StopReason.CANCELLED, StopReason.REPLACED)


class ExecutionStopped(Exception):
    """The worker has stopped this execution; its result would not be accepted."""

    def __init__(self, reason: StopReason) -> None:
        self.reason = reason
        super().__init__(f"{type(self).__doc__} ({reason})")


class Context:
    """The execution that a handler is running. The worker passes it as the handler's first argument.

    An execution may run more than once. `idempotency_key` is the same for every attempt of the occurrence. The fencing
    token `token` grows with every lease, so an external store that remembers the highest token can reject writes from
    an outdated attempt.

    A method that calls the cluster blocks. An async handler awaits its twin with the prefix `a`, such as `astep`.
    """

    # These are class-level defaults, so that `__init__`, which runs for every execution, need not set them.

    # Why the worker has stopped this execution; None if it has not.
    stop_reason: StopReason | None = None
    _event: threading.Event | None = None
    # Internal to the worker: cancels the coroutine that the handler's thread waits for; see worker/awaiting.py.
    on_stop: Callable[[], object] | None = None
    _is_interrupted = False
    # Internal to the worker: the run's steps, spawns and waits, created on first use.
    family: "Family | None" = None
    # A job that the handler has sent before it had a family; see `note_send`.
    _loose_send = ""
    # Internal to the worker: the attempt's output and progress, created on first use.
    notes: Notes | None = None
    # Internal to the worker: the attempt's isolation scope and current scope in Sentry; see worker/sentry.py.
    sentry_scopes: tuple[Any, Any] | None = None

    def __init__(self, block: LeaseBlock, index: int, started_ms: int) -> None:
        self._block = block
        self._index = index
        self.started_ms = started_ms

    def __repr__(self) -> str:
        return f"<Context handler={self.handler} job={self.job_id} execution={self.execution_id} token={self.token}>"

    @property
    def location(self) -> tuple[LeaseBlock, int]:
        """Internal to the worker: the lease block that contains the execution, and its index in that block."""
        return self._block, self._index

    @property
    def max_result_bytes(self) -> int:
        """The largest result that the handler may return: 4 MiB."""
        return MAX_RESULT_BYTES

    @property
    def _settings(self) -> worker_pb2.JobKind:
        return self._block.settings_of(self._index)

    @property
    def execution_id(self) -> int:
        """The id of the execution, which is the same for all its attempts."""
        return self._block.ids[self._index]

    @property
    def job_id(self) -> int:
        """The id of the execution's job."""
        return self._block.job_ids[self._index]

    @property
    def scheduled_for(self) -> datetime:
        """The occurrence's scheduled time, without any delay from jitter, backoff or load."""
        return _EPOCH + timedelta(milliseconds=self._block.scheduled_for_ms[self._index])

    @property
    def attempt(self) -> int:
        """The attempt number, starting at 1. A failure increments it, but a lost lease does not.

        It returns to 1 during a run, when a new step succeeds and at a new spawn or wait.
        """
        attempts = self._block.attempts
        return attempts[self._index] if attempts and not (self.notes and self.notes.has_reset_attempts) else 1

    @property
    def max_attempts(self) -> int:
        """The total number of attempts that the job's retry policy allows."""
        return self._settings.max_attempts

    @property
    def token(self) -> int:
        """The fencing token of the lease, which is larger than that of any earlier lease."""
        return self._block.token

    @property
    def idempotency_key(self) -> str:
        """A key for the calling code's side effect: the step's own key inside a step, and else `run_idempotency_key`.

        After `continue_as_new`, each round has its own key outside steps.

        A step's key is the same for all its tries, runs and replays, until a replay forgets the step's result. Beside
        concurrent steps, reading it in a thread without the handler's context variables fails the run permanently.
        """
        if self.family is not None and current_execution.get() is not self:
            key = self.family.run.key_for_bare_thread()
        else:
            key = step_key.get()
        if key is None and (number := self._block.batch.rounds.get(self.execution_id)):
            return f"{self.run_idempotency_key}-{number:016x}"
        return key or self.run_idempotency_key

    @property
    def run_idempotency_key(self) -> str:
        """A key that identifies the occurrence, and is the same for all its attempts and steps.

        It consists of the job id, "@", and `scheduled_for` in milliseconds since the epoch.
        """
        return f"{self.job_id}@{self._block.scheduled_for_ms[self._index]}"

    def dedup(self, key: str = "", *, keep: timedelta | float | None = None) -> Dedup:
        """Claims a deduplication key in the cluster for the duration of a `with` block.

            async with context.dedup() as once:
                if once.done:
                    return
                once.result = await charge_the_card()

        * A block that exits without an exception completes the key. Later attempts see `done`, and `result` as bytes.
        * That is so even if the handler was stopped, because its effect may have happened. Leave unfinished work by an
          exception, such as that of `raise_if_cancelled`, and never by `return` or `break`.
        * `result` takes any value that a handler may return. A value that cannot be stored, such as one over 64 KiB,
          fails the execution permanently but still completes the key.
        * After an exception or a lost lease, the next attempt takes over the key. It cannot know how far this one got.
        * If another attempt currently owns the key, entering the block raises KeyBusy, which snoozes this execution.

        Use plain `with` in a handler that runs in a thread or a process.

        Args:
            key: The key, within the job's namespace. Default: `idempotency_key`, so each step has its own.
            keep: How long the key is stored after its last change, as a timedelta or in seconds. It never expires while
                the attempt that claimed it is in progress. Default: 7 days, and beyond that while the execution is
                unfinished or can be replayed.
        """
        if current.is_in_handler_itself():
            self.refuse_if_suspended()
        return Dedup(
            self._calls,
            key=key or self.idempotency_key,
            namespace=self.namespace,
            execution_id=self.execution_id,
            token=self.token,
            keep=keep,
        )

    def get_key(self, key: str) -> bytes | None:
        """Returns the value of a deduplication key in the job's namespace, or None; see `Client.get_key`."""
        calls = BlockingCalls(self._calls)
        return calls.wait(calls.ask(partial(KeyCalls.get_key, key=key, namespace=self.namespace)))

    async def aget_key(self, key: str) -> bytes | None:
        """The awaitable form of `get_key`."""
        return await self._calls.ask(partial(KeyCalls.get_key, key=key, namespace=self.namespace))

    def claim_start(self, key: str = "") -> bool:
        """Records in the cluster that this execution has started its work, and says whether this lease is the first.

            if not context.claim_start():
                raise PermanentError("an earlier run may have sent the fax")
            send_the_fax()

        For one execution and `key`, the result is True under the first lease that asks, also if it asks again. It is
        False under every later lease, such as that of a retry. A replayed dead letter is a new execution.

        The call waits while the cluster is unavailable, unless the handler was stopped. Raises LeaseOver if the lease
        has ended, and InvalidField for a key of more than 150 characters.
        """
        calls = BlockingCalls(self._calls)
        return calls.wait(self._claim_start(calls, key))

    async def aclaim_start(self, key: str = "") -> bool:
        """The awaitable form of `claim_start`."""
        return await self._claim_start(self._calls, key)

    def start_key(self, key: str) -> str:
        """Internal to the worker: returns the deduplication key of a start record. Raises InvalidField."""
        if not isinstance(key, str) or len(key) > _MAX_START_KEY_LENGTH:
            raise InvalidField(f"must be a string of at most {_MAX_START_KEY_LENGTH} characters", field="key")
        return f"{self.execution_id}/start/{key}"

    async def _claim_start(self, calls: Calls, key: str) -> bool:
        execution_id, token = self.execution_id, self.token
        claim = partial(
            KeyCalls.claim_key,
            key=self.start_key(key),
            namespace=self.namespace,
            execution_id=execution_id,
            token=token,
            keep=_KEEP_START,
            records_start=True,
        )
        while True:
            try:
                return (await calls.ask(claim)).owner_token == token
            except RaftschedError as error:
                # The claim may have been stored. If the handler gave up now, no lease would ever do the work.
                if not error.retryable or self.stop_reason is not None:
                    raise

    @overload
    def spawn(self, jobs: "Iterable[TaskCall[R]]", key: str = "") -> Children[R]: ...
    @overload
    def spawn(self, jobs: "Iterable[TaskCall[Any] | JobSpec]", key: str = "") -> Children[Any]: ...
    def spawn(self, jobs: "Iterable[TaskCall[Any] | JobSpec]", key: str = "") -> Children[Any]:
        """Starts jobs as children of this execution, which then does not end before they have.

            parts = context.spawn(consume.prepare(name) for name in names)
            context.wait()
            return sum(parts.results())

        Either all the jobs are created or none. The first spawn for a `key` wins: when the handler runs again, it gets
        the same children, and `jobs` is not read. Each spawn of a handler therefore needs its own key.

        Raises InvalidField, for example for a job with a name, a recurring schedule or dependencies.

        While the cluster's disks are nearly full, a new spawn snoozes the execution for 30 seconds.
        """
        calls = BlockingCalls(self._calls)
        return calls.wait(self._family().spawn(calls, jobs, key))

    @overload
    async def aspawn(
        self, jobs: "Iterable[TaskCall[R]] | AsyncIterable[TaskCall[R]]", key: str = ""
    ) -> Children[R]: ...
    @overload
    async def aspawn(
        self, jobs: "Iterable[TaskCall[Any] | JobSpec] | AsyncIterable[TaskCall[Any] | JobSpec]", key: str = ""
    ) -> Children[Any]: ...
    async def aspawn(self, jobs: Iterable[Any] | AsyncIterable[Any], key: str = "") -> Children[Any]:
        """The awaitable form of `spawn`, which also takes an asynchronous iterable."""
        return await self._family().spawn(self._calls, jobs, key)

    def wait(
        self,
        *,
        timeout: timedelta | float | None = None,
        fail_fast: bool = False,
        signal: str | None = None,
        allow_failures: bool = False,
        kind: Any = object,
    ) -> Any:
        """Waits until the children that were spawned so far have ended, or for a signal.

        It raises ChildFailed if a child has failed that no earlier wait has reported.

        **The code before a wait runs again.** A wait that is not over leaves the handler, by raising Suspended, and
        frees its slot. Afterwards the handler starts from its beginning, and this call returns. See `step`.

        The timeout is decided when the handler reaches the wait again, so a signal or a child's end that comes before
        then still counts. A timeout of zero never suspends. After a timeout, a failed child still fails the parent,
        unless the handler cancels the spawn.

        Args:
            timeout: Raises WaitTimeout this long after the wait began, as a timedelta or in seconds. The children keep
                running. Default: none.
            fail_fast: Ends the wait as soon as one child has failed.
            signal: Waits for the signal of this name instead of children, and returns its value; see `Client.signal`.
            allow_failures: Raises no ChildFailed. Read the failures with `Children.failed`.
            kind: The type of the signal's value, such as a dataclass. A value that does not fit raises a permanent
                InvalidField. Default: the value as it was sent, whose classes this process must have imported.
        """
        calls = BlockingCalls(self._calls)
        return calls.wait(self._family().wait(calls, timeout, fail_fast, signal, allow_failures, kind))

    async def await_(
        self,
        *,
        timeout: timedelta | float | None = None,  # noqa: ASYNC109
        fail_fast: bool = False,
        signal: str | None = None,
        allow_failures: bool = False,
        kind: Any = object,
    ) -> Any:
        """The awaitable form of `wait`. Its name ends in an underscore, because `await` is a keyword."""
        return await self._family().wait(self._calls, timeout, fail_fast, signal, allow_failures, kind)

    def wait_any(self, *signals: str, timeout: timedelta | float | None = None) -> tuple[str, Any]:
        """Waits like `wait` for whichever of the signals comes first, and returns its name and its value."""
        calls = BlockingCalls(self._calls)
        return calls.wait(self._family().wait_any(calls, timeout, signals))

    async def await_any(
        self,
        *signals: str,
        timeout: timedelta | float | None = None,  # noqa: ASYNC109
    ) -> tuple[str, Any]:
        """The awaitable form of `wait_any`."""
        return await self._family().wait_any(self._calls, timeout, signals)

    def sleep(self, duration: timedelta | float, *, name: str = "") -> None:
        """Pauses the execution for a timedelta or a number of seconds, of up to a year. It holds no slot meanwhile.

        A sleep is a wait, so **the code before it runs again**; see `wait`. Its end is fixed by the first run that
        reaches it. A duration of zero or less returns at once. A `name` lets later runs tell this sleep from one that
        a deployment has added. Raises InvalidField.
        """
        calls = BlockingCalls(self._calls)
        calls.wait(self._family().sleep(calls, duration, name))

    async def asleep(self, duration: timedelta | float, *, name: str = "") -> None:
        """The awaitable form of `sleep`."""
        await self._family().sleep(self._calls, duration, name)

    def sleep_until(self, time: datetime, *, name: str = "") -> None:
        """Works like `sleep`, until a time with a time zone. A time that has passed returns at once."""
        calls = BlockingCalls(self._calls)
        calls.wait(self._family().sleep_until(calls, time, name))

    async def asleep_until(self, time: datetime, *, name: str = "") -> None:
        """The awaitable form of `sleep_until`."""
        await self._family().sleep_until(self._calls, time, name)

    def patched(self, name: str) -> bool:
        """Says whether this execution takes the new branch of a change to the handler's code.

            if context.patched("fraud-check"):
                context.step("check", check, order)

        It is false for an execution that had passed this point before the change, and the same in all later runs.
        """
        calls = BlockingCalls(self._calls)
        return calls.wait(self._family().patched(calls, name))

    async def apatched(self, name: str) -> bool:
        """The awaitable form of `patched`."""
        return await self._family().patched(self._calls, name)

    def on_cancel(self, name: str, cleanup: "TaskCall[Any] | JobSpec | None") -> None:
        """Names a job that runs if this execution is cancelled, or with None withdraws the one of that name.

            context.on_cancel("refund", refund.prepare(order))
            context.step("charge", charge, order)

        Name it before the step that it undoes, since a cancel may come during that step. It starts as a child once the
        handlers and children have stopped. Another job under the same name replaces it. Raises InvalidField.
        """
        calls = BlockingCalls(self._calls)
        calls.wait(self._family().on_cancel(calls, name, cleanup))

    async def aon_cancel(self, name: str, cleanup: "TaskCall[Any] | JobSpec | None") -> None:
        """The awaitable form of `on_cancel`."""
        await self._family().on_cancel(self._calls, name, cleanup)

    def continue_as_new(self, job: "TaskCall[Any] | JobSpec") -> NoReturn:
        """Starts the handler again with the arguments of this call of its own task, and with an empty journal.

            context.continue_as_new(watch.prepare(cursor))

        It leaves the handler like a wait. The job, its settings and its cleanups stay, and so do the signals that no
        wait has returned. It fails the execution permanently while a child is unfinished. Raises InvalidField.
        """
        calls = BlockingCalls(self._calls)
        calls.wait(self._family().continue_as_new(calls, job))

    async def acontinue_as_new(self, job: "TaskCall[Any] | JobSpec") -> NoReturn:
        """The awaitable form of `continue_as_new`."""
        await self._family().continue_as_new(self._calls, job)

    @overload
    def end_early(self) -> None: ...
    @overload
    def end_early(self, value: R) -> R: ...
    def end_early(self, value: Any = None) -> Any:
        """Lets the handler return without repeating the calls of its earlier runs: `return context.end_early(value)`.

        It returns its argument. The execution still does not end before its children have.
        """
        if self.family is not None:
            self.family.run.ends_early = True
        return value

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function, and remembers its result under `name`. Later runs of the handler only get that result.

        The result is stored as JSON of up to 1 MiB, and has the type of the function's return annotation. Without an
        annotation, it keeps its own type. A result that cannot be stored fails the execution permanently.

        A failed step is retried by the job's policy, and the handler gets only a permanent error or the last try's.
        RetryAfter from the function sets the next pause, and so does Snooze, which uses no try. Between two tries the
        execution sleeps, so **the code before the step runs again**; see `sleep`. A step that is concurrent, or whose
        job starts at most once, keeps its slot during the pauses instead. Concurrent steps free it once all of them
        have 30 s or more of their pauses left.

        If the handler catches the step's error and goes on to another step, spawn or wait, later runs get that error
        without the call. It keeps its class, its cause, and those arguments and attributes that fit into JSON.

        The function also runs again if the worker dies before the result is stored; see `idempotency_key`. It must not
        spawn or wait, nor call a step. No step begins after a cancel, and a draining worker leaves a new step to
        another worker.
        """
        calls = BlockingCalls(self._calls)
        return cast(R, calls.wait(self._family().steps.call(calls, name, partial(function, *args, **kwargs))))

    @overload
    async def astep(
        self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> R: ...
    @overload
    async def astep(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
    async def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """The awaitable form of `step`. The function may be async, and runs on the event loop in either case.

        If `asyncio.timeout` or `asyncio.wait_for` cancels the step, its error is remembered as a TimeoutError.
        """
        return await self._family().steps.call(self._calls, name, partial(function, *args, **kwargs))

    def with_retry(self, retry: RetryPolicy) -> RetryingSteps:
        """Returns an object whose `step` and `astep` retry a failed step by this policy instead of the job's.

            draft = context.with_retry(RetryPolicy(max_attempts=10)).step("draft", ask_model, ticket)

        Raises InvalidField.
        """
        # The import is lazy for the same reason as in `_family`.
        from raftsched.client.flows.step_retries import StepPolicy

        with checking():
            return RetryingSteps(self._family().steps, StepPolicy.of(retry))

    def _family(self) -> "Family":
        """Returns this run's Family, creating it if needed. Concurrent threads get the same object."""
        if self.family is not None:
            return self.family
        # The import is lazy because it loads the code of tasks, which a plain client does not need.
        from raftsched.client.attempt.family import Family

        family: Family = vars(self).setdefault(
            "family",
            Family(
                Run(
                    self._calls,
                    self.open_notes(),
                    execution_id=self.execution_id,
                    token=self.token,
                    loose_send=self._loose_send,
                ),
                self._block,
                self._index,
                context=weakref.ref(self),
                idempotency_key=self.run_idempotency_key,
                stopped=partial(_stop_of, weakref.ref(self)),
                awaits_cleanup=partial(_awaits_cleanup, weakref.ref(self)),
            ),
        )
        return family

    def refuse_if_suspended(self) -> None:
        """Internal to the SDK: precedes a send or a `dedup` block. Raises Suspended if the run is over."""
        if self.family is not None:
            self.family.run.refuse_if_suspended()

    def note_send(self, handler: str) -> None:
        """Internal to the SDK: precedes a send without a request id. Raises if a later run would repeat it."""
        if self.family is None:
            self._loose_send = handler
        else:
            self.family.run.note_send(handler)

    async def begin_run(self) -> None:
        """Internal to the worker: reads the journal, if it has entries. Call it before the handler."""
        if self.execution_id in self._block.journaled:
            await self._family().run.read_journal()
            self.raise_if_cancelled()

    async def conclude_run(self, error: BaseException | None, calls: Calls | None = None) -> BaseException | None:
        """Internal to the worker: takes the handler's exception, or None after a return, and returns what to report."""
        if isinstance(error, GeneratorExit):
            return error
        if self.family is not None:
            await self.family.steps.finish_before_cleanup(calls or self._calls)
        if self.family is not None and self.stop_reason in (None, StopReason.CANCELLED):
            return await self.family.run.conclude(calls or self._calls, error, is_draining=bool(self._block.draining))
        return self.suspension or error

    @contextmanager
    def concluding(self) -> Iterator[None]:
        """Internal to the worker: surrounds a blocking handler, and raises what `conclude_run` returns."""
        calls = BlockingCalls(self._calls)
        try:
            yield
        except BaseException as error:
            if (ending := calls.wait(self.conclude_run(error, calls))) is error:
                raise
        else:
            ending = calls.wait(self.conclude_run(None, calls))
        if ending is not None:
            raise ending

    @property
    def suspension(self) -> Suspended | None:
        """Internal to the worker: the outcome to report if a wait has suspended the execution, and otherwise None."""
        return Suspended(self.notes.wait) if self.notes is not None and self.notes.wait else None

    def progress(self, value: Any, total: float | None = None, message: str = "") -> None:
        """Reports this execution's progress, for display and as a checkpoint for its next attempt.

            context.progress(done, total=len(rows), message="importing")
            context.progress({"cursor": page.next})

        `value` is any JSON value of up to 4 KiB. A number with a `total` is shown as a progress bar. The call never
        blocks, and any kind of handler may make it at any rate: the worker sends only the latest report, once a second
        and when the attempt ends. Raises InvalidField for an invalid argument.
        """
        self.open_notes().set_progress(progress_report(value, total, message))

    @property
    def last_progress(self) -> Progress | None:
        """The last progress that an earlier attempt of this execution reported; None if there is none.

        If a worker crashed, the reports of its last second may be lost. Some work after this point may therefore be
        done already.
        """
        report = self._block.batch.progress.get(self.execution_id)
        return progress_value(report) if report is not None else None

    def open_notes(self) -> Notes:
        """Internal to the worker: returns `notes`, creating it if needed. Concurrent threads get the same object."""
        return self.notes or vars(self).setdefault("notes", Notes())

    @property
    def upstreams(self) -> tuple[Upstream, ...]:
        """The upstream executions that this execution depends on, in the order of the job's `depends_on`."""
        return tuple(upstream for upstream in self.all_upstreams if upstream.execution_id)

    @property
    def all_upstreams(self) -> tuple[Upstream, ...]:
        """`upstreams`, followed by the upstream jobs that never ran or have not finished.

        `Upstream.state` says which.
        """
        return tuple(
            Upstream(
                node=found.node,
                job_id=found.job_id,
                execution_id=found.execution_id,
                state=enum_value(UpstreamState, worker_pb2.UpstreamState.Name, found.state, "UPSTREAM_STATE_"),
                error=found.error,
                error_class=found.error_class,
            )
            for found in self._block.upstreams(self._index)
        )

    def get_upstream_result(self, upstream: str | int) -> bytes:
        """Returns the result of an upstream's handler, as bytes; empty if the handler returned nothing.

        `upstream` is the step name in the workflow, or the upstream's job id. Raises KeyError if it is not in
        `upstreams`, NoResult if it did not succeed, and ResultRemoved if it was removed before this job was created.
        """
        return self._calls.wait(self.aget_upstream_result(upstream))

    async def aget_upstream_result(self, upstream: str | int) -> bytes:
        """The awaitable form of `get_upstream_result`."""
        execution_id = self._upstream(upstream).execution_id
        return await self._calls.ask(partial(WorkflowCalls.get_result, execution_id=execution_id, linearizable=True))

    def get_upstream_value(self, upstream: str | int, kind: type = object) -> Any:
        """Like `get_upstream_result`, but decodes the result as `Client.get_value` does."""
        return self._calls.wait(self.aget_upstream_value(upstream, kind))

    async def aget_upstream_value(self, upstream: str | int, kind: type = object) -> Any:
        """The awaitable form of `get_upstream_value`."""
        execution_id = self._upstream(upstream).execution_id
        return await self._calls.ask(
            partial(WorkflowCalls.get_value, execution_id=execution_id, kind=kind, linearizable=True)
        )

    def _upstream(self, wanted: str | int) -> Upstream:
        for found in self.upstreams:
            if wanted == (found.node if isinstance(wanted, str) else found.job_id):
                if found.state is UpstreamState.SUCCEEDED and not found.execution_id:
                    raise ResultRemoved(metadata={"job_id": str(found.job_id)})
                return found
        known = ", ".join(repr(found.node or found.job_id) for found in self.upstreams) or "none"
        raise KeyError(f"{wanted!r} is not an upstream of this execution; it has: {known}")

    @property
    def _calls(self) -> Calls:
        return self._block.require_calls()

    @property
    def deadline(self) -> datetime | None:
        """The time at which the attempt times out, by this machine's clock; None without a run timeout."""
        timeout_ms = self._settings.run_timeout_ms
        return _EPOCH + timedelta(milliseconds=self._block.received_ms + timeout_ms) if timeout_ms else None

    @property
    def trace_headers(self) -> dict[str, str]:
        """The W3C trace context headers to send with outgoing requests.

        They identify the current span or, if there is none, the traced call that caused this execution, such as the
        creation of a one-off job or a trigger. A recurring job's scheduled runs do not belong to the trace that created
        the job.
        """
        origin = self._block.trace(self._index)
        if (current := trace_headers()) or origin is None or origin.is_link:
            return current
        headers = {"traceparent": origin.traceparent, "tracestate": origin.tracestate}
        return {name: value for name, value in headers.items() if value}

    @property
    def namespace(self) -> str:
        return self._settings.namespace

    @property
    def handler(self) -> str:
        """The job's handler name."""
        return self._settings.handler

    @property
    def queue(self) -> str:
        return self._settings.queue

    @property
    def tenant(self) -> str:
        return self._block.tenant(self._index)

    @property
    def content_type(self) -> str:
        """The media type of the payload; empty if the job has none."""
        return self._settings.content_type

    @property
    def payload(self) -> bytes:
        """The job's payload, which the handler also receives as its second argument."""
        payloads = self._block.payloads
        return payloads[self._index] if payloads else b""

    def json(self) -> Any:
        """Returns the payload, decoded from JSON. Raises ValueError if it is not valid JSON."""
        payload = self.payload
        try:
            value, end = _scan_json(text := payload.decode())
        except ValueError:
            return json.loads(payload)
        # The fast decoder `_scan_json` handles only UTF-8 without surrounding whitespace. Any other payload goes to
        # `json.loads`, which takes twice as long.
        return value if end == len(text) else json.loads(payload)

    @property
    def draining(self) -> Draining:
        """Becomes true as soon as the worker begins to stop. The handler then has the grace period to finish.

        A handler that needs longer should save its progress and raise `Snooze(0)`, to continue on another worker.
        """
        return self._block.draining

    @property
    def cancelled(self) -> threading.Event:
        """An event that is set when the worker stops this execution.

        A handler in a thread must check it, or call `raise_if_cancelled`. A coroutine gets CancelledError anyway, and a
        handler in a process is killed. If a cancelled flow has a cleanup, that waits for its steps in progress.
        """
        if self._event is None:
            with _event_lock:
                if self._event is None:
                    self._event = threading.Event()
            if self.stop_reason is not None:
                self._event.set()
        return self._event

    def raise_if_cancelled(self) -> None:
        """Raises ExecutionStopped if the worker has stopped this execution."""
        if self.stop_reason is not None:
            raise ExecutionStopped(self.stop_reason)

    def mark_stopped(self, reason: StopReason) -> None:
        """Internal to the worker: records the stop, and sets `cancelled`."""
        self.stop_reason = reason
        with _event_lock:
            event = self._event
        if event is not None:
            event.set()
        if not self.finishes_steps:
            self.interrupt()

    @property
    def finishes_steps(self) -> bool:
        """Internal to the worker: whether the handler is stopped, but its steps in progress must not be cut off."""
        return self.stop_reason in CANCELS and not self._is_interrupted and self._has_cleanup

    @property
    def _has_cleanup(self) -> bool:
        return bool(self.notes and self.notes.has_cleanup) or self.execution_id in self._block.batch.with_cleanups

    def interrupt(self) -> None:
        """Internal to the worker: ends `finishes_steps`, and calls `on_stop`."""
        self._is_interrupted = True
        if (on_stop := self.on_stop) is not None:
            on_stop()


def _stop_of(reference: "weakref.ref[Context]") -> ExecutionStopped | None:
    """The reference is weak, so that a run's journal is freed without the garbage collector."""
    context = reference()
    return None if context is None or context.stop_reason is None else ExecutionStopped(context.stop_reason)


def _awaits_cleanup(reference: "weakref.ref[Context]") -> bool:
    """Also true before the worker's order to stop has arrived, if the cluster has refused a call because of it."""
    if (context := reference()) is None or context.stop_reason is not None:
        return context is not None and context.finishes_steps
    return isinstance(context._family().run.ending, LeaseOver | JobStateForbids) and context._has_cleanup


# Set while a handler runs. Its asyncio tasks and `asyncio.to_thread` inherit the value.
current_execution: ContextVar[Context | None] = current.running


def current_context() -> Context:
    """Returns the context of the running task or handler. Raises LookupError outside of one."""
    context = current_execution.get()
    if context is None:
        raise LookupError("no current execution: a task has a context when a worker runs it, not when called directly")
    return context


def log_fields(block: LeaseBlock, index: int) -> dict[str, object]:
    """Returns the `extra` fields of every log record about an execution."""
    return {
        "execution": block.ids[index],
        "job": block.batch.job_ids[index],
        "handler": block.settings_of(index).handler,
        "token": block.token,
    }
