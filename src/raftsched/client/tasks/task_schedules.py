"""The methods with which a task saves, pauses, removes, lists and refreshes its named schedules."""

import hashlib
import json
import logging
from collections.abc import AsyncIterator, Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Unpack

from raftsched.client.attempt import current
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.internal.app_rpc import AppRpc
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import convert
from raftsched.client.messages.fields import assign, build, optional_time, require
from raftsched.client.messages.task_payloads import RetrySource
from raftsched.client.tasks.body import Body
from raftsched.client.tasks.named_schedules import OutgoingSchedule
from raftsched.client.tasks.sending import Origin, Sender
from raftsched.client.tasks.settings import (
    NamedScheduleSettings,
    SharedSettings,
    derive,
    derived_names,
    require_known,
    without_derived,
)
from raftsched.client.types.values import Job, JobSpec
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

logger = logging.getLogger(__name__)

P = ParamSpec("P")

_PLAIN_TYPES = frozenset({str, int, float, timedelta, type(None)})
_MAX_TEMPLATES = 50_000
# From job.proto.
_JOB_NAME_MAX_LENGTH, _PAGE_SIZE_MAX = 200, 1_000


class TaskDefaults:
    """The settings that a task gives to its named schedules. All copies of the task share it."""

    def __init__(self, handler: str, settings: Mapping[str, Any], origin: Origin, default_source: RetrySource) -> None:
        self._handler, self.settings = handler, _shared(settings)
        self._origin, self.default_source = origin, default_source
        self.encoder = convert.JobEncoder("")

    def with_retry(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the settings with the task's default retry policy, if they have none."""
        at_most_once = bool(settings.get("at_most_once"))
        default = self._origin._default_retry.policy(self.default_source, at_most_once=at_most_once)
        return {**settings, "retry": settings.get("retry") or default}

    @cached_property
    def message(self) -> job_pb2.TaskSettings:
        # A derived setting gets a placeholder, because `concurrency_limit` is valid only beside a key.
        derived = derived_names(self.settings)
        settings = {**self.with_retry(self.settings), **dict.fromkeys(derived, "derived"), "labels": {}}
        job = convert.job_message(JobSpec(self._handler, **settings), "", needs_schedule=False)
        # Labels are hashed apart, because protobuf serializes a map in an order that differs between processes.
        labels = self.settings.get("labels") or {}
        version = hashlib.sha256(job.SerializeToString() + json.dumps({**labels}, sort_keys=True).encode())
        version.update(" ".join(derived).encode())
        job.labels.update(labels)
        return job_pb2.TaskSettings(job=job, version=version.hexdigest()[:16], derived_settings=derived)


class Templates:
    """Caches the saves of one copy of a task by their timing: serialized, and without name, arguments and pause.

    The derived settings are left out too.
    """

    def __init__(self, defaults: TaskDefaults, settings: Mapping[str, Any], own_settings: Sequence[str]) -> None:
        self.defaults, self._own_settings = defaults, own_settings
        self.settings = _shared(settings)
        self.derived = derived_names(self.settings)
        self.retry_source: RetrySource = defaults.default_source if settings.get("retry") is None else "own"
        self._known: dict[Hashable, bytes] = {}

    def of(self, timing: Mapping[str, Any], origin: Origin, make_spec: Callable[[], JobSpec]) -> bytes:
        # Other values may be mutable, or equal without meaning the same, like the two times of a repeated hour.
        is_plain = _PLAIN_TYPES.issuperset(map(type, timing.values()))
        key = (origin.namespace, origin._time_zone, *timing.items()) if is_plain else None
        if template := self._known.get(key):
            return template
        spec, version = make_spec(), self.defaults.message.version
        change = job_pb2.ScheduleChange(
            handler=str(spec.handler), task_version=version, own_settings=self._own_settings
        )
        self.defaults.encoder.fill(change.save, spec)
        assign(change.save, "namespace", origin.namespace)
        template = change.SerializeToString()
        if key is not None:
            if len(self._known) >= _MAX_TEMPLATES:
                self._known.clear()
            self._known[key] = template
        return template


class NamedSchedule(Generic[P]):
    """The name, timing and pause of one of a task's schedules, as returned by `Task.recurring`."""

    def __init__(
        self,
        origin: Origin,
        body: Body,
        job_name: str,
        settings: Mapping[str, Any],
        request_id: str | None,
        sender: Sender | None,
        *,
        paused: bool | None = None,
        templates: Templates | None = None,
    ) -> None:
        # The name with which `Client.get` and the command line find the schedule's job.
        self.job_name = job_name
        self._origin, self._body, self._request_id, self._sender = origin, body, request_id, sender
        # The task's settings are in `_templates`.
        self._timing, self._paused = settings, paused
        self._templates = templates or Templates(TaskDefaults(body.name, {}, origin, "usual"), {}, ())

    def __repr__(self) -> str:
        return f"<NamedSchedule {self.job_name}>"

    def schedule(self, /, *args: P.args, **kwargs: P.kwargs) -> datetime | None:
        """Creates the schedule, or updates it to these arguments, this timing and the task's current settings.

        Returns the next run, or None if none is to come. Arguments, errors and the timeout are those of `Task.send`.

        A repeat without a difference changes nothing, and keeps the phase of an interval. A run in progress keeps its
        arguments. A `run_at` runs once for each new date. A date in the past means now, if it is later than the date of
        the last run. A new date cancels the retries of the former one, unless that date's own handler saves it.

        `max_runs` counts the runs since a limit was first set, so raising 7 to 10 adds three. Only a changed, future
        `start` makes a finished schedule count from zero. A relative `start` or `end` counts from the first call that
        gave that value, so renew a schedule with an absolute `end`.

        With `using(request_id=...)`, the repeat of a call does not undo later calls. A call from a run of the schedule
        changes nothing if somebody else has removed the schedule.

        In Django, the change waits for the commit or goes through the outbox, like a send. The next run then follows
        from the timing alone, without calendars and the stored schedule. An application's own Sender cannot carry the
        change, so that raises CannotCallHere.
        """
        change = self.prepare(*args, **kwargs)
        return change.next_run_of(change.submit())

    async def aschedule(self, /, *args: P.args, **kwargs: P.kwargs) -> datetime | None:
        """The awaitable form of `schedule`, for any event loop."""
        change = self.prepare(*args, **kwargs)
        return change.next_run_of(await change.asubmit())

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> OutgoingSchedule:
        """Encodes a call of `schedule` for `App.schedule_many` or SQLAlchemy's `Outbox.add`. Raises InvalidField.

        After `Outbox.add`, the result has a `next_run_time`.
        """
        payload = self._body.codec.encode_arguments(args, kwargs)
        change = job_pb2.ScheduleChange.FromString(self._templates.of(self._timing, self._origin, self._spec))
        change.name, job = self.job_name.partition("@")[2], change.save
        job.name, job.payload = self.job_name, payload
        derived: dict[str, str] = {}
        if self._templates.derived:
            derived = derive(self._templates.settings, self._body.signature.bind(*args, **kwargs))
            for name, value in derived.items():
                assign(job, name, value)
        if self._paused is not None:
            change.paused = self._paused
        author = current.author_of_save(change.handler) if job.HasField("run_at") else current.run_of(change.handler)
        if author is not None:
            change.saved_by_execution_id = author
        using, source = (self._request_id, self._sender), self._templates.retry_source
        return OutgoingSchedule(self._origin, change, partial(self._spec, payload, **derived), *using, source)

    def _spec(self, payload: bytes | None = None, **derived: str) -> JobSpec:
        shared = self._templates.defaults.with_retry(without_derived(self._templates.settings))
        settings = {**shared, **derived, **self._timing}
        spec = JobSpec(
            self._body.name, name=self.job_name, payload=payload, content_type="application/json", **settings
        )
        return self._origin._with_time_zone(spec) or spec


class StoredSchedule:
    """One of a task's named schedules, as `Task.schedules` lists it."""

    def __init__(self, message: job_pb2.Job) -> None:
        self._message = message
        # The name that `Task.recurring` takes.
        self.name = message.name.partition("@")[2]

    def __repr__(self) -> str:
        return f"<StoredSchedule {self._message.name}>"

    @property
    def paused(self) -> bool:
        return self._message.HasField("pause_time")

    @property
    def next_run_time(self) -> datetime | None:
        """None if the schedule is paused or has finished."""
        return optional_time(self._message, "next_run_time")

    @cached_property
    def job(self) -> Job:
        """The schedule's job, with its timing and its last run. `Task.arguments` decodes its payload."""
        return convert.job_value(self._message)


@dataclass(frozen=True, slots=True)
class Refreshed:
    """The result of `Task.refresh_schedules`.

    `conflicts` has the schedules that stay as they are, because their own settings do not go with the task's new ones:
    the reason by name.
    """

    changed: int
    conflicts: Mapping[str, str]


class TaskSchedules(Generic[P]):
    """The base class of Task, whose constructor sets the attributes below.

    In Django, every change waits for the commit or goes through the outbox. It then returns None, because its outcome
    is not known yet. Request ids work as in `NamedSchedule.schedule`.
    """

    name: str
    _origin: Origin
    _body: Body
    _settings: dict[str, Any]
    _own_settings: tuple[str, ...]
    _request_id: str | None
    _sender: Sender | None
    _templates: Templates

    def recurring(
        self, name: str, *, paused: bool | None = None, **timing: Unpack[NamedScheduleSettings]
    ) -> NamedSchedule[P]:
        """Describes a named schedule of this task: `digest.recurring("ada", cron="0 8 * * *").schedule(user_id)`.

        It makes no call. The schedule's job is named "TASK@NAME", and has the task's settings, but neither its job key
        nor any part of the schedule in `App.task`. Raises InvalidField.

        Args:
            name: Identifies the schedule among those of this task.
            paused: Whether the schedule is paused after the save. With None, a stored schedule keeps its pause.
            timing: See JobSpec. It needs `cron`, `every`, or `run_at` for a single date, which ignores `time_zone`.
        """
        require_known(timing, NamedScheduleSettings.__optional_keys__)
        if timing.get("run_at") is not None:
            timing.pop("time_zone", None)
        elif timing.get("cron") is None and timing.get("every") is None:
            raise InvalidField("give cron, every or run_at", field="cron")
        if paused is not None:
            require(paused, bool, "paused")
        for key in self._own_settings:
            if key not in SharedSettings.__optional_keys__ and self._settings.get(key) is not None:
                field = "job_name" if key == "name" else key
                raise InvalidField("applies to a send, and not to a schedule", field=field)
        job_name, using = f"{self.name}@{self._checked(name)}", (self._request_id, self._sender)
        return NamedSchedule(
            self._origin, self._body, job_name, timing, *using, paused=paused, templates=self._templates
        )

    def unschedule(self, name: str) -> bool | None:
        """Removes the named schedule and its dead letters, and returns whether it existed.

        A running attempt finishes, and so does a flow that has begun. Nothing else starts, not even a retry. Scheduling
        the name again creates a new job, whose overlap policy counts a run of the old one.
        """
        return _existed(self.prepare_unschedule(name).submit())

    async def aunschedule(self, name: str) -> bool | None:
        """The awaitable form of `unschedule`."""
        return _existed(await self.prepare_unschedule(name).asubmit())

    def prepare_unschedule(self, name: str) -> OutgoingSchedule:
        """Returns a call of `unschedule` for `App.schedule_many` or SQLAlchemy's `Outbox.add`."""
        return self._change(self._checked(name), remove=True)

    def unschedule_all(self, prefix: str) -> int | None:
        """Like `unschedule` for all names that begin with `prefix`, which must end in "/". Returns their number."""
        return _removed(self.prepare_unschedule_all(prefix).submit())

    async def aunschedule_all(self, prefix: str) -> int | None:
        """The awaitable form of `unschedule_all`."""
        return _removed(await self.prepare_unschedule_all(prefix).asubmit())

    def prepare_unschedule_all(self, prefix: str) -> OutgoingSchedule:
        """Like `prepare_unschedule`, for `unschedule_all`."""
        if not self._checked(prefix, "prefix").endswith("/"):
            raise InvalidField('must end in "/", so that "7/" does not match "70/"', field="prefix")
        return self._change(prefix, remove_all=True)

    def pause(self, name: str) -> bool | None:
        """Pauses the named schedule, and returns whether it exists.

        Its runs end as in `unschedule`, unless it was saved with the `catch_up` policy LATEST or ALL.
        """
        return _existed(self.prepare_pause(name).submit())

    async def apause(self, name: str) -> bool | None:
        """The awaitable form of `pause`."""
        return _existed(await self.prepare_pause(name).asubmit())

    def prepare_pause(self, name: str) -> OutgoingSchedule:
        """Like `prepare_unschedule`, for `pause`."""
        return self._change(self._checked(name), paused=True)

    def resume(self, name: str) -> bool | None:
        """Resumes the named schedule, and returns whether it exists.

        It begins with its next tick, unless it was saved with the `catch_up` policy LATEST or ALL.
        """
        return _existed(self.prepare_resume(name).submit())

    async def aresume(self, name: str) -> bool | None:
        """The awaitable form of `resume`."""
        return _existed(await self.prepare_resume(name).asubmit())

    def prepare_resume(self, name: str) -> OutgoingSchedule:
        """Like `prepare_unschedule`, for `resume`."""
        return self._change(self._checked(name), paused=False)

    def schedules(self, prefix: str = "") -> Iterator[StoredSchedule]:
        """Yields the task's named schedules whose names begin with `prefix`, in the order of their names.

        It sees every change that the cluster has confirmed, but none that waits for a commit or in an outbox.
        """
        request = self._list_request(prefix)
        while True:
            yield from AppRpc(self._origin).call(partial(_next_page, request), ClientPart)
            if not request.page_token:
                return

    async def aschedules(self, prefix: str = "") -> AsyncIterator[StoredSchedule]:
        """The asynchronous form of `schedules`."""
        request = self._list_request(prefix)
        while True:
            for one in await AppRpc(self._origin).acall(partial(_next_page, request)):
                yield one
            if not request.page_token:
                return

    def refresh_schedules(self, *settings: str) -> Refreshed:
        """Gives all named schedules of the task the settings that it has now, such as its queue. Safe to repeat.

        Call it once after a deployment. A schedule keeps its timing, its arguments, its pause, and the settings that
        `using` gave it. A save or a removal that happens meanwhile wins. The call does not wait for a commit.

        A `tenant` or `concurrency_key` that is a function is applied only by a save, and a refresh keeps its value.

        Args:
            settings: Names such as "queue". A schedule that does not record which settings are its own, such as one
                that was created as a plain job, gets only these.
        """
        return AppRpc(self._origin).call(partial(self._refresh, settings), ClientPart)

    async def arefresh_schedules(self, *settings: str) -> Refreshed:
        """The awaitable form of `refresh_schedules`."""
        return await AppRpc(self._origin).acall(partial(self._refresh, settings))

    async def _refresh(self, settings: Sequence[str], client: ClientPart) -> Refreshed:
        fields = {"namespace": self._origin.namespace, "settings": settings}
        request, changed, conflicts = build(job_pb2.RefreshSchedulesRequest, **fields), 0, dict[str, str]()
        request.task.CopyFrom(self._templates.defaults.message)
        while True:
            page = await ClientRpc(client).call(lambda stubs: stubs.jobs.RefreshSchedules, request)
            changed, request.page_token = changed + page.changed, page.next_page_token
            conflicts.update(page.conflicts)
            if not request.page_token:
                return Refreshed(changed, conflicts)

    def _list_request(self, prefix: str) -> job_pb2.ListSchedulesRequest:
        fields = {"namespace": self._origin.namespace, "handler": self.name, "page_size": _PAGE_SIZE_MAX}
        return build(job_pb2.ListSchedulesRequest, prefix=prefix, **fields)

    def _change(self, name: str, **fields: Any) -> OutgoingSchedule:
        change = job_pb2.ScheduleChange(handler=self.name, name=name, **fields)
        if change.WhichOneof("action") and (author := current.run_of(self.name)) is not None:
            change.saved_by_execution_id = author
        return OutgoingSchedule(self._origin, change, None, self._request_id, self._sender)

    def _checked(self, name: str, field: str = "name") -> str:
        require(name, str, field)
        most = _JOB_NAME_MAX_LENGTH - len(self.name) - 1
        if not (0 < len(name) <= most and name.isprintable()):
            raise InvalidField(f"must be 1 to {most} printable characters", field=field)
        return name


def _shared(settings: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in settings.items() if key in SharedSettings.__optional_keys__}


def _existed(result: job_pb2.ScheduleResult | None) -> bool | None:
    return None if result is None else result.existed


def _removed(result: job_pb2.ScheduleResult | None) -> int | None:
    return None if result is None else result.removed


async def _next_page(request: job_pb2.ListSchedulesRequest, client: ClientPart) -> list[StoredSchedule]:
    """Fetches a page, and advances the request's token."""
    request.read.CopyFrom(ClientRpc(client).read_options(linearizable=True))
    page = await ClientRpc(client).call(lambda stubs: stubs.jobs.ListSchedules, request)
    request.page_token = page.next_page_token
    return [*map(StoredSchedule, page.jobs)]


async def warn_of_stale_schedules(
    tasks: Iterable[TaskSchedules[...]], namespace: str, served: Sequence[str], client: "Client"
) -> None:
    """Logs a warning for each task whose named schedules need a refresh, or a queue that this worker does not serve."""
    request = job_pb2.CheckSchedulesRequest(
        namespace=namespace, tasks=[task._templates.defaults.message for task in tasks]
    )
    try:
        response = await ClientRpc(client).call(lambda stubs: stubs.jobs.CheckSchedules, request)
    except RaftschedError as error:
        logger.debug("the tasks' named schedules could not be checked: %s", error)
        return
    for needs in response.needs:
        if needs.refresh:
            logger.warning(
                "named schedules of the task %s have other settings than the task: call its refresh_schedules() once,"
                ' and name the settings for schedules that record none, as in refresh_schedules("queue")',
                needs.handler,
            )
        for queue in (one for one in needs.queues if one not in served):
            text = "named schedules of the task %s are in the queue %s, which this worker does not serve"
            logger.warning(text, needs.handler, queue)
