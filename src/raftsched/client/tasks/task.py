"""A task, a call of it that is ready to be sent, and the handle of a call that was sent."""

import copy
import functools
from collections.abc import Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, Self, TypeVar, Unpack, cast, overload

from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.sending import NotSentYet, Origin, Outgoing, Sender
from raftsched.client.tasks.settings import SendSettings, SharedSettings, TaskSettings, require_known
from raftsched.client.values import JobSpec

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

_JSON = "application/json"


class Task(Generic[P, R_co]):
    """A function that runs as a job; `Worker.task` makes one. Calling the task runs the function here and now."""

    def __init__(self, origin: Origin, body: Body, settings: Mapping[str, Any]) -> None:
        require_known(settings, TaskSettings.__optional_keys__)
        functools.update_wrapper(self, body.function, updated=())
        self.name = body.name
        self._origin = origin
        self._body = body
        self._settings = {name: value for name, value in settings.items() if name in SharedSettings.__optional_keys__}
        self._request_id: str | None = None
        self._sender: Sender | None = None
        # The recurring job that the task carries; its name is the task's.
        self.schedule = _schedule(body, settings)

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        return cast("R_co", self._body.function(*args, **kwargs))

    def __repr__(self) -> str:
        return f"<Task {self.name}>"

    def send(self, /, *args: P.args, **kwargs: P.kwargs) -> "Sent[R_co]":
        """Registers a job that calls the function with these arguments.

        Raises InvalidField for an argument that does not fit its annotation, and the errors of Client.create.
        """
        return send_calls(self._origin, [self.prepare(*args, **kwargs)], self._request_id, self._sender)[0]

    async def asend(self, /, *args: P.args, **kwargs: P.kwargs) -> "Sent[R_co]":
        """The awaitable form of `send`, for any event loop."""
        return (await asend_calls(self._origin, [self.prepare(*args, **kwargs)], self._request_id, self._sender))[0]

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> "TaskCall[R_co]":
        """Checks and encodes a call for `Worker.send_many` or a workflow, and sends nothing. Raises InvalidField."""
        payload = self._body.codec.encode_arguments(args, kwargs)
        namespace = self._origin.namespace
        spec = JobSpec(self.name, payload=payload, content_type=_JSON, namespace=namespace, **self._settings)
        return TaskCall(self, spec)

    def using(
        self,
        *,
        request_id: str | None = None,
        job_name: str | None = None,
        sender: Sender | None = None,
        **settings: Unpack[SendSettings],
    ) -> Self:
        """Returns the task with other settings for its jobs: `welcome.using(delay=60).send(user)`.

        Args:
            request_id: Makes a send safe to repeat: the same id with the same arguments gives the same job.
            job_name: A name that is unique among the namespace's unfinished jobs.
            sender: Takes the place of the application's sender.
            settings: See JobSpec. Labels are added to the task's own.

        Raises InvalidField.
        """
        require_known(settings, SendSettings.__optional_keys__)
        given: dict[str, Any] = {**settings} if job_name is None else {**settings, "name": job_name}
        other = copy.copy(self)
        other._settings = self._settings | given
        convert.job_message(JobSpec(self.name, **other._settings), "")
        if "labels" in given:
            other._settings["labels"] = {**(self._settings.get("labels") or {}), **(given["labels"] or {})}
        if request_id is not None:
            other._request_id = convert.request_id(request_id)
        if sender is not None:
            other._sender = sender
        return other

    def check(self) -> None:
        """Raises InvalidField if an annotation cannot travel as JSON. A worker checks its tasks at its start."""
        _ = self._body.codec

    def sent(self, job_id: int) -> "Sent[R_co]":
        """The handle of a job that was sent earlier, perhaps by another process."""
        outgoing = Outgoing((), "", self._origin)
        outgoing.job_ids = [job_id]
        return Sent(self, outgoing, 0)

    def arguments(self, payload: bytes) -> dict[str, Any]:
        """The arguments in the payload of one of this task's jobs, by their parameters' names."""
        return self._body.codec.decode_arguments(payload)

    def decode_result(self, result: bytes) -> R_co:
        """The value in the result of one of this task's jobs. Raises InvalidField."""
        return cast("R_co", self._body.codec.decode_result(result))


if TYPE_CHECKING:

    class AsyncTask(Task[P, R_co]):
        """For type checkers: calling the task of an `async def` gives a coroutine, but its job gives the value."""

        def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]: ...  # type: ignore[override]


class TaskDecorator(Protocol):
    """The answer of `Worker.task(...)`."""

    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> "AsyncTask[P, R]": ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


@dataclass(frozen=True, slots=True)
class TaskCall(Generic[R_co]):
    """A task with its arguments, as the job `spec`."""

    task: Task[..., R_co]
    spec: JobSpec


class Sent(Generic[R_co]):
    """The job of a call that was sent."""

    __slots__ = ("_index", "_outgoing", "_task")

    def __init__(self, task: Task[..., R_co], outgoing: Outgoing, index: int) -> None:
        self._task = task
        self._outgoing = outgoing
        self._index = index

    def __repr__(self) -> str:
        return f"<Sent {self._task.name} {'held back' if self._outgoing.job_ids is None else f'job={self.job_id}'}>"

    @property
    def job_id(self) -> int:
        """Raises NotSentYet while a sender holds the job back."""
        if self._outgoing.job_ids is None:
            raise NotSentYet
        return self._outgoing.job_ids[self._index]

    def result(self, timeout: float | timedelta | None = None) -> R_co:
        """Waits for the function's value, through all retries. Raises JobFailed, WaitTimeout and NotSentYet."""
        return self._task.decode_result(self._outgoing.origin.client.wait_result(self.job_id, timeout))

    async def aresult(self, timeout: float | timedelta | None = None) -> R_co:  # noqa: ASYNC109
        """The awaitable form of `result`, for any event loop."""
        job_id, blocking = self.job_id, self._outgoing.origin.client
        return self._task.decode_result(await blocking._run_async(lambda client: client.wait_result(job_id, timeout)))


def send_calls(
    origin: Origin, calls: Iterable[TaskCall[R]], request_id: str | None, sender: Sender | None
) -> list[Sent[R]]:
    """Hands the calls to the sender, or else to the application's."""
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
        # Ignoring them would double jobs, or send them past an outbox.
        if call.task._request_id not in (None, request_id) or call.task._sender not in (None, sender):
            raise InvalidField("give request_id and sender to send_many, for all calls", field=f"calls[{index}]")
    outgoing = Outgoing([call.spec for call in calls], convert.request_id(request_id), origin)
    return outgoing, [Sent(call.task, outgoing, index) for index, call in enumerate(calls)]


def _schedule(body: Body, settings: Mapping[str, Any]) -> JobSpec | None:
    """Checks all settings of a task, and returns its recurring job if it has one. Raises InvalidField."""
    spec = JobSpec(body.name, name=body.name, payload=b"{}", content_type=_JSON, **settings)
    convert.job_message(spec, "")
    if spec.cron is None and spec.every is None:
        if unused := settings.keys() - SharedSettings.__optional_keys__ - {"cron", "every"}:
            raise InvalidField("only a task with cron or every has that", field=min(unused))
        return None
    try:
        body.signature.bind()
    except TypeError as error:
        raise InvalidField(f"a schedule passes no arguments to {body.name}: {error}", field="function") from None
    return spec
