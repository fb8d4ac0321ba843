"""The base class of App that defines tasks and sends their jobs. It also works in processes that never serve."""

import copy
import inspect
import reprlib
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, Unpack, overload

from raftsched.client.errors import InvalidField
from raftsched.client.tasks.body import Body, default_name
from raftsched.client.tasks.limits import TaskLimits
from raftsched.client.tasks.named_schedules import OutgoingSchedule, asubmit_many, submit_many
from raftsched.client.tasks.schedules import Registrar
from raftsched.client.tasks.sending import Origin, Sender
from raftsched.client.tasks.settings import TaskSettings
from raftsched.client.tasks.task import Sent, Task, TaskCall, TaskDecorator, asend_calls, send_calls
from raftsched.client.types.ensured import Ensured
from raftsched.common.annotations import signature_of

if TYPE_CHECKING:
    import grpc

    from raftsched.client.async_client import Client
    from raftsched.client.tasks.task import AsyncTask

P = ParamSpec("P")
R = TypeVar("R")


class TaskApp(Origin):
    """The task methods of App."""

    def __init__(
        self,
        addresses: tuple[str, ...],
        namespace: str,
        credentials: "grpc.ChannelCredentials | None",
        application: str,
    ) -> None:
        super().__init__(addresses, namespace, credentials)
        self.application = application
        self._tasks: dict[str, Task[..., Any]] = {}
        # A read-only mapping of the tasks, by name.
        self.tasks: Mapping[str, Task[..., Any]] = MappingProxyType(self._tasks)
        # The queue of tasks that do not name one.
        self._task_queue = "default"
        # A framework integration, such as the Django app, sets the next three attributes. The first is the name that it
        # has derived for an application without an explicit name. Workers remove their application's schedules that no
        # task declares any more. Unrelated projects may get the same derived name, so that name alone does not prove
        # that a schedule is this application's.
        self._derived_application = ""
        # The application's packages, including those without tasks.
        self._packages: tuple[str, ...] = ()
        # Returns the setting that keeps the framework's worker command from serving a queue, or "" if it serves it.
        self._setting_without: Callable[[str], str] = lambda _queue: ""

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> "AsyncTask[P, R]": ...
    @overload
    def task(self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def task(
        self,
        *,
        name: str = "",
        process: bool = False,
        inline: bool = False,
        keep_success_output: bool = False,
        **settings: Unpack[TaskSettings],
    ) -> TaskDecorator: ...
    def task(  # type: ignore[misc]
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        name: str = "",
        process: bool = False,
        inline: bool = False,
        keep_success_output: bool = False,
        **settings: Any,
    ) -> Any:
        """Makes the decorated function a task: a handler with typed arguments and its own job settings.

            @app.task(run_timeout=30)
            def welcome(user: Signup) -> Receipt: ...

            welcome.send(Signup(...))

        Arguments and the result are serialized as JSON, according to their type annotations. Raises InvalidField for an
        invalid function or setting. See docs/tasks.md.

        Args:
            name: The handler name in the task's jobs. Default: "module.function".
            process: Runs the task in a child process; see `handler`.
            inline: Calls the task directly on the event loop; see `handler`.
            keep_success_output: Stores the output of successful attempts too; see `handler`.
            settings: See JobSpec. With `cron` or `every`, the running workers keep the schedule registered. `key`,
                `tenant` and `concurrency_key` also take a function with the task's parameters, which returns the value
                for each job. Without `retry`, or with None, the task has its application's default; see `App`.
        """

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            if not inspect.isroutine(function):
                raise InvalidField(f"a task is a function, not {reprlib.repr(function)}", field="function")
            if _is_method(function):
                raise InvalidField("a task has no self or cls: use a function, and send it an id", field="function")
            body, queue = Body(function, name or default_name(function)), settings.get("queue") or self._task_queue
            task: Task[..., Any] = Task(self, body, {**settings, "queue": queue})
            self._with_time_zone(task.schedule)
            self._add_task(
                body,
                queue,
                task._limits,
                process=process,
                inline=inline,
                keep_success_output=keep_success_output,
            )
            self._tasks[task.name] = task
            if task.schedule is not None:
                self._schedule_added()
            return task

        return register if function is None else register(function)

    def send_many(
        self, calls: Iterable[TaskCall[R]], *, request_id: str | None = None, sender: Sender | None = None
    ) -> list[Sent[R]]:
        """Sends many task calls in batches: `app.send_many(welcome.prepare(user) for user in users)`.

        All arguments are checked before any job is sent. `request_id` and the errors work as in `Client.create_many`.

        Each batch has up to 3 MiB, and its own timeout. A repeat that divides into other batches raises
        IdempotencyConflict. A call with a single job counts as a `send`, and never as the repeat of a longer call. An
        outbox identifies each job by its position instead, so a repeat with more calls adds the extra jobs. Several
        calls that go once through an outbox and once directly create their jobs twice.
        """
        return send_calls(self, calls, request_id, sender)

    async def asend_many(
        self, calls: Iterable[TaskCall[R]], *, request_id: str | None = None, sender: Sender | None = None
    ) -> list[Sent[R]]:
        """The awaitable form of `send_many`, for any event loop."""
        return await asend_calls(self, calls, request_id, sender)

    def schedule_many(
        self, changes: Iterable[OutgoingSchedule], *, request_id: str | None = None, sender: Sender | None = None
    ) -> None:
        """Makes many changes of named schedules, in order and in batches, such as for an import.

            app.schedule_many(remind.recurring(row.name, cron=row.cron).prepare(row.id) for row in rows)

        It also takes the results of `prepare_unschedule` and its like. An error's `field` has the position in
        `changes`. The earlier batches stay in place, but up to 10,000 changes before that position are not made. So
        mend the change and repeat the whole call, which is safe.
        """
        submit_many(self, changes, request_id, sender)

    async def aschedule_many(
        self, changes: Iterable[OutgoingSchedule], *, request_id: str | None = None, sender: Sender | None = None
    ) -> None:
        """The awaitable form of `schedule_many`, for any event loop."""
        await asubmit_many(self, changes, request_id, sender)

    def register_schedules(self) -> list[Ensured]:
        """Creates, updates and removes recurring jobs to match the tasks' schedules.

        Unlike a worker, it does not wait for workers that have other schedules to stop. A paused job is not removed.
        """
        return self._call(partial(self._in_namespace, self._registrar().register))

    async def aregister_schedules(self) -> list[Ensured]:
        """The awaitable form of `register_schedules`."""
        return await self._acall(partial(self._in_namespace, self._registrar().register))

    def _registrar(self) -> Registrar:
        schedules = {name: self._with_time_zone(task.schedule) for name, task in self._tasks.copy().items()}
        is_unique = self.application not in ("", self._derived_application)
        return Registrar(schedules, self.application, is_unique=is_unique, packages=self._packages)

    async def _in_namespace(self, calls: Callable[["Client"], Awaitable[R]], client: "Client") -> R:
        # A client that the application has assigned to `self.client` may have another namespace. The namespace is
        # therefore set on a shallow copy, which shares the client's connections.
        client = copy.copy(client)
        client.namespace = self.namespace
        return await calls(client)

    def _add_task(
        self,
        body: Body,
        queue: str,
        limits: TaskLimits,
        *,
        process: bool,
        inline: bool,
        keep_success_output: bool,
    ) -> None:
        """Registers the task's handler."""
        raise NotImplementedError

    def _schedule_added(self) -> None:
        """Called after a task with a schedule was defined, on the thread that defined it."""
        raise NotImplementedError


def _is_method(function: Callable[..., Any]) -> bool:
    """Whether the function is being defined in a class body with `self` or `cls`. A bound method is a valid task."""
    owner = function.__qualname__.rpartition(".")[0]
    first = next(iter(signature_of(function).parameters), "")
    return bool(owner) and not owner.endswith("<locals>") and first in ("self", "cls")
