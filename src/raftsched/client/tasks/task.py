"""`Task`, a function that runs as a job; `TaskCall`, a call that is ready to send; and `Sent`, a sent job's handle."""

import copy
import functools
import weakref
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Generic, NoReturn, ParamSpec, Protocol, Self, TypeVar, Unpack, cast, overload

from raftsched.client.attempt import current
from raftsched.client.calls.child_calls import signal_request
from raftsched.client.calls.waiting import wait_encoded_result
from raftsched.client.errors import InvalidField
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.messages import convert
from raftsched.client.messages.convert_schedules import upstream_keys
from raftsched.client.messages.default_retry import default_source
from raftsched.client.messages.fields import build, checked_request_id
from raftsched.client.messages.names import key_fields
from raftsched.client.messages.task_payloads import CONVERSION, known_tasks
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.cancels import Cancel, CancelById, CancelByKey, CancelByName, OutgoingCancel
from raftsched.client.tasks.limits import TaskLimits
from raftsched.client.tasks.own_jobs import OneTasksClient, job_of_task
from raftsched.client.tasks.sending import NotSentYet, Origin, Outgoing, Sender
from raftsched.client.tasks.settings import (
    KeySettings,
    SendSettings,
    TaskSettings,
    derive,
    derived_names,
    require_known,
    without_derived,
)
from raftsched.client.tasks.signals import Lookup, OutgoingSignal, Signal, SignalSender
from raftsched.client.tasks.slow_waits import SlowWait
from raftsched.client.tasks.task_schedules import TaskDefaults, TaskSchedules, Templates
from raftsched.client.types.progress import Progress
from raftsched.client.types.values import Job, JobSpec, JobState
from raftsched.v1 import job_pb2

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_JSON = "application/json"

# The newest task of each name, for the handles that steps have stored.
_defined: "weakref.WeakValueDictionary[str, Task[..., Any]]" = weakref.WeakValueDictionary()


class Task(TaskSchedules[P], Generic[P, R_co]):
    """A function that runs as a job, created by `App.task`. Calling it directly runs the function in the caller."""

    def __init__(self, origin: Origin, body: Body, settings: Mapping[str, Any]) -> None:
        require_known(settings, TaskSettings.__optional_keys__)
        functools.update_wrapper(self, body.function, updated=())
        self.name = body.name
        self._origin = origin
        self._body = body
        self._settings = {name: value for name, value in settings.items() if name in SendSettings.__optional_keys__}
        self._derived = derived_names(self._settings)
        # The names of the settings that `using` has given; see RepeatRules.
        self._own_settings: tuple[str, ...] = ()
        self._request_id: str | None = None
        self._sender: Sender | None = None
        self._schedule = _schedule(body, settings)
        # Which of the application's retry policies the sends of this copy of the task get, if they have no other.
        self._default_source = default_source(settings)
        self._templates = Templates(TaskDefaults(self.name, settings, origin, self._default_source), settings, ())
        self._limits = TaskLimits.of(settings, origin._default_retry.usual)
        known_tasks[self.name] = body
        _defined[self.name] = self

    @property
    def schedule(self) -> JobSpec | None:
        """The spec of the task's recurring job, which has the task's name; None without `cron` or `every`."""
        if self._schedule is None or self._schedule.retry is not None:
            return self._schedule
        source = default_source(self._templates.defaults.settings, self._schedule)
        retry = self._origin._default_retry.policy(source, at_most_once=self._schedule.at_most_once)
        return replace(self._schedule, retry=retry)

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        return cast("R_co", self._body.function(*args, **kwargs))

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def send(self, /, *args: P.args, **kwargs: P.kwargs) -> "Sent[R_co]":
        """Registers a job that calls the function with these arguments, and returns the job's handle.

        Raises InvalidField for an argument that does not match its annotation or would not arrive equal, and the errors
        of `Client.create`. Without an exact annotation, only JSON's own types arrive equal, and a tuple arrives as a
        list. A Pydantic model is validated again.
        """
        return send_calls(self._origin, [self.prepare(*args, **kwargs)], self._request_id, self._sender)[0]

    async def asend(self, /, *args: P.args, **kwargs: P.kwargs) -> "Sent[R_co]":
        """The awaitable form of `send`, for any event loop."""
        return (await asend_calls(self._origin, [self.prepare(*args, **kwargs)], self._request_id, self._sender))[0]

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> "TaskCall[R_co]":
        """Checks and encodes a call for `send_many`, `spawn` or a workflow, and sends nothing. Raises InvalidField.

        In a handler, an argument that lacks an exact annotation is refused only when the call is used. A spawn or a
        cleanup that the journal already has does not use its calls, so it never fails for that reason.
        """
        try:
            payload = self._body.codec.encode_arguments(args, kwargs)
        except InvalidField as refusal:
            if current.running.get() is None or not refusal.metadata.items() >= CONVERSION.items():
                raise
            return TaskCall(self, functools.partial(_refuse, refusal))
        source = self._default_source if self._settings.get("retry") is None else "own"
        if self._own_settings or source != "usual":
            payload.rules = payload.rules._replace(own_settings=self._own_settings, retry_source=source)
        if known_tasks.get(self.name) is not self._body:
            known_tasks[self.name] = self._body
        settings = _with_upstream_ids(self._settings)
        if self._derived:
            settings = settings | derive(settings, self._body.signature.bind(*args, **kwargs))
        at_most_once = bool(settings.get("at_most_once"))
        if source != "own" and (retry := self._origin._default_retry.policy(source, at_most_once=at_most_once)):
            settings = settings | {"retry": retry}
        namespace = self._origin.namespace
        return TaskCall(
            self, lambda: JobSpec(self.name, payload=payload, content_type=_JSON, namespace=namespace, **settings)
        )

    def using(
        self,
        *,
        request_id: str | None = None,
        job_name: str | None = None,
        sender: Sender | None = None,
        **settings: Unpack[SendSettings],
    ) -> Self:
        """Returns a copy of the task with other settings for its jobs: `welcome.using(delay=60).send(user)`.

        Raises InvalidField for an invalid setting.

        If the repeat of a request id is not identical, its arguments are compared with the first job's by `==`. It then
        raises IdempotencyConflict if that job has been updated or removed. Values without a type are compared as JSON,
        and so are all values in an outbox relay that has not imported the task.

        Args:
            request_id: Makes a send safe to repeat: the same id with equal arguments returns the same job, even if the
                task's own settings have changed. Settings that are given here must be the same.
            job_name: A name that is unique among the namespace's unfinished jobs.
            sender: Overrides the application's sender.
            settings: See JobSpec. `retry=None` means the application's default. A task's `at_most_once`, run timeout
                and fewer attempts cannot be removed, because its worker enforces them on a job that names none. Labels
                are merged with the task's own labels. `depends_on` also takes handles, and raises NotSentYet for a
                handle whose job is still deferred. `key`, `tenant` and `concurrency_key` also take a function with the
                task's parameters. `key=None` drops the task's job key together with the key's settings.
        """
        require_known(settings, SendSettings.__optional_keys__)
        given: dict[str, Any] = {**settings} if job_name is None else {**settings, "name": job_name}
        if isinstance(given.get("depends_on"), Iterator):
            # Copy the iterator, because `job_message` below, which validates the settings, would exhaust it.
            given["depends_on"] = tuple(given["depends_on"])
        self._limits.refuse_lifting(given, self._origin._default_retry.usual)
        other = copy.copy(self)
        other._settings = self._settings | given
        if given.get("key", "") is None:
            for name in KeySettings.__optional_keys__ - given.keys():
                other._settings.pop(name, None)
        convert.job_message(JobSpec(self.name, **without_derived(_with_upstream_ids(other._settings))), "")
        other._derived = derived_names(other._settings)
        other._default_source = default_source(other._settings)
        if "labels" in given:
            other._settings["labels"] = {**(self._settings.get("labels") or {}), **(given["labels"] or {})}
        labels = (f"labels.{key}" for key in given.get("labels") or ())
        other._own_settings = tuple(sorted({*self._own_settings, *given, *labels}))
        if given:
            other._templates = Templates(self._templates.defaults, other._settings, other._own_settings)
        if request_id is not None:
            other._request_id = checked_request_id(request_id)
        if sender is not None:
            other._sender = sender
        return other

    def cancel(self, *, key: str) -> tuple[int, ...]:
        """Cancels this task's waiting and running job with the job key, like `Client.cancel_by_key`.

        After `using(tenant=...)`, it spares the jobs of other tenants. That tenant must not be a function.

        In a Django transaction, the cancel waits for the commit like a send, and returns the jobs that the key has now.
        Otherwise it acts at once, so it does not reach a send that waits in an outbox; see `prepare_cancel`.
        """
        return self._cancel(key).submit(self._sender)

    async def acancel(self, *, key: str) -> tuple[int, ...]:
        """The awaitable form of `cancel`."""
        return await self._cancel(key).asubmit(self._sender)

    def prepare_cancel(self, *, job: int | str | None = None, key: str | None = None) -> Cancel:
        """Returns a cancel for SQLAlchemy's `Outbox.add`, and sends nothing. Raises InvalidField.

        Give either `job`, the id or name of one of this task's jobs, or a job `key` as in `cancel`.
        """
        if isinstance(lookup := self._lookup(job, key), job_pb2.CancelJobsByKeyRequest):
            return CancelByKey(lookup)
        return CancelById(self.name, lookup.id) if lookup.id else CancelByName(self.name, lookup)

    def _lookup(self, job: int | str | None, key: str | None) -> Lookup:
        if job and key is None:
            return build(job_pb2.GetJobRequest, **key_fields(job, self._origin.namespace))
        if key and job is None:
            return self._by_key(key)
        raise InvalidField("give either a job's id or name as job, or its job key as key", field="job")

    def _cancel(self, key: str) -> OutgoingCancel:
        return OutgoingCancel(self._origin, CancelByKey(self._by_key(key)))

    def _by_key(self, key: str) -> job_pb2.CancelJobsByKeyRequest:
        fields = {"namespace": self._origin.namespace, "handler": self.name, "request_id": self._request_id}
        # The task's own tenant is only a default, which the job's send may have overridden.
        if "tenant" in self._own_settings:
            if "tenant" in self._derived:
                raise InvalidField("a job key has no arguments for this function: give using a str", field="tenant")
            fields["tenant"] = self._settings["tenant"]
        return build(job_pb2.CancelJobsByKeyRequest, key=key, **fields)

    def signal(self, job: int | str, name: str, value: Any = None) -> bool:
        """Sends a signal to this task's job with that id or name; see `Client.signal`.

        In a Django transaction, the signal waits for the commit like a send. The call then returns True.
        """
        return self._signal(OutgoingSignal(self._origin, self.name, job, signal_request(name, value)))

    async def asignal(self, job: int | str, name: str, value: Any = None) -> bool:
        """The awaitable form of `signal`."""
        return await self._asignal(OutgoingSignal(self._origin, self.name, job, signal_request(name, value)))

    def prepare_signal(
        self, name: str, value: Any = None, *, job: int | str | None = None, key: str | None = None
    ) -> Signal:
        """Returns a signal for SQLAlchemy's `Outbox.add`, and sends nothing. Raises InvalidField.

        Give either `job`, the id or name of one of this task's jobs, or a job `key`. If the key has two unfinished jobs
        when the signal arrives, the older one gets it if it still comes to wait for it, and otherwise the newer one.
        """
        return Signal(self.name, self._lookup(job, key), signal_request(name, value))

    def _signal(self, signal: OutgoingSignal) -> bool:
        sender = signal.origin.sender if self._sender is None else self._sender
        return (isinstance(sender, SignalSender) and sender.defer_signal(signal)) or signal.deliver()

    async def _asignal(self, signal: OutgoingSignal) -> bool:
        sender = signal.origin.sender if self._sender is None else self._sender
        return (isinstance(sender, SignalSender) and await sender.adefer_signal(signal)) or await signal.adeliver()

    def check(self) -> None:
        """Raises InvalidField if an annotation cannot be serialized as JSON.

        A worker checks all its tasks when it starts.
        """
        _ = self._body.codec

    def sent(self, job_id: int) -> "Sent[R_co]":
        """Returns the handle of a job that was sent earlier, possibly by another process.

        It makes no call. The handle's `result` raises JobNotFound if the job does not belong to this task.
        """
        outgoing = Outgoing((), "", self._origin)
        outgoing.job_ids, outgoing.merged = [job_id], {0}
        return Sent(self, outgoing, 0)

    def arguments(self, payload: bytes) -> dict[str, Any]:
        """Decodes the payload of one of this task's jobs, and returns the arguments by parameter name."""
        return self._body.codec.decode_arguments(payload)

    def decode_result(self, result: bytes) -> R_co:
        """Decodes the result of one of this task's jobs.

        Raises InvalidField if it does not match the return annotation.
        """
        return cast("R_co", self._body.codec.decode_result(result))


if TYPE_CHECKING:
    from raftsched.client.async_client import Client

    class AsyncTask(Task[P, R_co]):
        """For type checkers only: calling an async task returns a coroutine, but its job returns the awaited value."""

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]: ...  # type: ignore[override]


class TaskDecorator(Protocol):
    """The type of the decorator that `App.task(...)` returns."""

    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> "AsyncTask[P, R]": ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


class TaskCall(Generic[R_co]):
    """A task call that `Task.prepare` has encoded but not sent."""

    __slots__ = ("_spec", "task")

    def __init__(self, task: Task[..., R_co], spec: JobSpec | Callable[[], JobSpec]) -> None:
        self.task, self._spec = task, spec

    def __repr__(self) -> str:
        return f"TaskCall(task={self.task!r}, spec={self.spec!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, TaskCall) and (self.task, self.spec) == (other.task, other.spec)

    def __hash__(self) -> int:
        return hash((self.task, self.spec))

    @property
    def spec(self) -> JobSpec:
        """The job that makes the call."""
        if not isinstance(self._spec, JobSpec):
            # It is built on demand, because a flow prepares all its earlier children again at each wake.
            self._spec = self._spec()
        return self._spec

    @property
    def request_id(self) -> str | None:
        """The request id that `Task.using` has set, if any."""
        return self.task._request_id


class Sent(Generic[R_co]):
    """The handle of a sent task's job, with which the caller can follow, signal or cancel the job.

    Its methods raise JobNotFound if the task has no such job, and NotSentYet like `job_id`.
    """

    __slots__ = ("_index", "_outgoing", "_task")

    def __init__(self, task: Task[..., R_co], outgoing: Outgoing, index: int) -> None:
        self._task = task
        self._outgoing = outgoing
        self._index = index

    def __repr__(self) -> str:
        return f"<Sent {self._task.name} {'deferred' if self._outgoing.job_ids is None else f'job={self.job_id}'}>"

    @property
    def job_id(self) -> int:
        """The job's id. Raises NotSentYet while the sender has deferred the job, for example until a commit."""
        if self._outgoing.job_ids is None:
            raise NotSentYet
        return self._outgoing.job_ids[self._index]

    @property
    def is_new(self) -> bool:
        """Whether the send made this job, and was not merged into it by a job key. Raises NotSentYet like `job_id`.

        A send that repeats a request id gets the same value as the first. It is False for a handle from `Task.sent`.
        """
        if self._outgoing.job_ids is None:
            raise NotSentYet
        return self._index not in self._outgoing.merged

    def result(self, timeout: float | timedelta | None = None) -> R_co:
        """Waits through all retries for the function's return value. `timeout` is in seconds, and None means no limit.

        Raises JobFailed if the job ends without a result, and WaitTimeout after `timeout`. Raises ResultRemoved if the
        job has succeeded, but its return value is no longer stored.

        A wait that lasts a few seconds logs its cause once, as a warning of the logger `raftsched.waits`.
        """
        return self._task.decode_result(AppRpc(self._outgoing.origin).call(self._waiting(timeout)))

    async def aresult(self, timeout: float | timedelta | None = None) -> R_co:  # noqa: ASYNC109
        """The awaitable form of `result`, for any event loop."""
        return self._task.decode_result(await AppRpc(self._outgoing.origin).acall(self._waiting(timeout)))

    def state(self) -> JobState:
        """Returns the job's current state."""
        return AppRpc(self._outgoing.origin).call(self._job).state

    async def astate(self) -> JobState:
        """The awaitable form of `state`."""
        return (await AppRpc(self._outgoing.origin).acall(self._job)).state

    def progress(self) -> Progress | None:
        """Returns the latest progress that the job has reported, or None."""
        return AppRpc(self._outgoing.origin).call(self._progress)

    async def aprogress(self) -> Progress | None:
        """The awaitable form of `progress`."""
        return await AppRpc(self._outgoing.origin).acall(self._progress)

    def cancel(self) -> None:
        """Cancels the job and its descendants. Safe to repeat. Raises JobFinished if nothing is left to cancel.

        A running handler is asked to stop, as by `Client.cancel_execution`. The call does not wait for that. In a
        Django transaction, the cancel waits for the commit like a send.
        """
        self._cancel().submit(self._task._sender)

    async def acancel(self) -> None:
        """The awaitable form of `cancel`."""
        await self._cancel().asubmit(self._task._sender)

    def signal(self, name: str, value: Any = None) -> bool:
        """Sends a signal to the job, like `Task.signal`. In Django, the job's own send may still be deferred."""
        return self._task._signal(self._signal(name, value))

    async def asignal(self, name: str, value: Any = None) -> bool:
        """The awaitable form of `signal`."""
        return await self._task._asignal(self._signal(name, value))

    async def _job(self, client: "Client") -> Job:
        return await job_of_task(client, self._task.name, self.job_id)

    async def _progress(self, client: "Client") -> Progress | None:
        execution_id = (await self._job(client)).last_execution_id
        return (await client.get_execution(execution_id, linearizable=True)).progress if execution_id else None

    def _cancel(self) -> OutgoingCancel:
        return OutgoingCancel(self._outgoing.origin, CancelById(self._task.name, self.job_id))

    def _signal(self, name: str, value: Any) -> OutgoingSignal:
        receiver = self._outgoing, self._index
        return OutgoingSignal(self._outgoing.origin, self._task.name, receiver, signal_request(name, value))

    def _waiting(self, timeout: float | timedelta | None) -> Callable[["Client"], Coroutine[Any, Any, bytes]]:
        job_id, handler = self.job_id, self._task.name

        async def wait(client: "Client") -> bytes:
            notice = SlowWait(AppRpc(self._outgoing.origin), handler, job_id)
            try:
                own = cast("Client", OneTasksClient(client, handler))
                return await wait_encoded_result(own, job_id, timeout, notice.check, handler)
            finally:
                notice.is_over = True

        return wait


def handle_parts(sent: Sent[Any]) -> tuple[int | None, str, bool]:
    """Returns the arguments for `handle_from`. A job that is still deferred has no id."""
    is_deferred = sent._outgoing.job_ids is None
    return None if is_deferred else sent.job_id, sent._task.name, is_deferred or sent.is_new


def handle_from(job_id: int | None, task_name: str, is_new: bool) -> Sent[Any]:
    """Rebuilds a handle that a step has stored. Raises InvalidField if this process lacks its task."""
    if (task := _defined.get(task_name)) is None:
        raise InvalidField(f"the task {task_name} is not defined: import it outside the step", field="result")
    outgoing = Outgoing((), "", task._origin)
    outgoing.job_ids, outgoing.merged = None if job_id is None else [job_id], set() if is_new else {0}
    return Sent(task, outgoing, 0)


def _refuse(refusal: InvalidField) -> NoReturn:
    raise refusal


def _with_upstream_ids(settings: dict[str, Any]) -> dict[str, Any]:
    """Returns the settings with a copy of `depends_on`, in which job ids replace handles.

    The job may be delivered later, such as at a commit. By then the caller may have changed its list.
    """
    if "depends_on" not in settings:
        return settings
    return settings | {"depends_on": upstream_keys(settings["depends_on"] or ())}


def send_calls(
    origin: Origin, calls: Iterable[TaskCall[R]], request_id: str | None, sender: Sender | None
) -> list[Sent[R]]:
    """Passes the calls to `sender`, or to the application's sender if that is None. Returns their handles."""
    outgoing, sent = _outgoing(origin, calls, request_id, sender)
    if sent:
        (origin.sender if sender is None else sender).send(outgoing)
    return sent


async def asend_calls(
    origin: Origin, calls: Iterable[TaskCall[R]], request_id: str | None, sender: Sender | None
) -> list[Sent[R]]:
    """The awaitable form of `send_calls`."""
    outgoing, sent = _outgoing(origin, calls, request_id, sender)
    if sent:
        await (origin.sender if sender is None else sender).asend(outgoing)
    return sent


def _outgoing(
    origin: Origin, calls: Iterable[TaskCall[R]], request_id: str | None, sender: Sender | None
) -> tuple[Outgoing, list[Sent[R]]]:
    calls = list(calls)
    for index, call in enumerate(calls):
        if not isinstance(call, TaskCall):
            raise InvalidField(f"is a {type(call).__name__}; give task.prepare(...)", field=f"calls[{index}]")
        # Silently ignoring a call's own request_id or sender could duplicate jobs, or bypass an outbox.
        if call.request_id not in (None, request_id) or call.task._sender not in (None, sender):
            raise InvalidField("give request_id and sender to send_many, for all calls", field=f"calls[{index}]")
    specs = [call.spec for call in calls]
    if calls:
        current.note_send(calls[0].task.name, request_id)
    generated = origin._releasable_id(sender) if request_id is None and calls else None
    outgoing = Outgoing(specs, generated or checked_request_id(request_id), origin)
    return outgoing, [Sent(call.task, outgoing, index) for index, call in enumerate(calls)]


def _schedule(body: Body, settings: Mapping[str, Any]) -> JobSpec | None:
    """Checks all settings of a task, and returns its recurring job if it has one. Raises InvalidField."""
    spec = JobSpec(body.name, name=body.name, payload=b"{}", content_type=_JSON, **without_derived(settings))
    convert.job_message(spec, "")
    if spec.cron is None and spec.every is None:
        if unused := settings.keys() - SendSettings.__optional_keys__ - {"cron", "every"}:
            raise InvalidField("applies only to a task with cron or every", field=min(unused))
        return None
    if keyed := [name for name in KeySettings.__annotations__ if settings.get(name) is not None]:
        raise InvalidField("does not apply to a schedule: set overlap, or give it to `using`", field=keyed[0])
    try:
        call = body.signature.bind()
    except TypeError as error:
        raise InvalidField(f"a schedule passes no arguments to {body.name}: {error}", field="function") from None
    derived: dict[str, Any] = derive(settings, call)
    return replace(spec, **derived)
