"""The adapter's use of those parts of Celery that its manual does not promise to keep.

A new release of Celery is supported once this file has been checked against it, and both tests/private_apis and
Celery's own tests pass; see tests/README.md. A process that only sends does not import this file, but
sender_internals.py.
"""

import logging
import uuid
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial, wraps
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import Celery, Task, beat, signals, states
from celery.backends.base import DisabledBackend
from celery.concurrency.asynpool import AsynPool
from celery.exceptions import Ignore, OperationalError, Reject, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from celery.utils.imports import load_extension_class_names, symbol_by_name

from raftsched.celery import sends
from raftsched.celery.failures import failure, heading_of, noted_retry, task_failure
from raftsched.celery.protocol import CANCELLED, RETURNED, SUCCEEDED, End, Outcome
from raftsched.celery.results.backend import Backend

logger = logging.getLogger(__name__)

# A celery.worker.request.Request: one message of a task, in the worker's main process.
Request = Any
# A celery.worker.consumer.Consumer, which is the parent of the bootsteps that use the broker.
WorkerConsumer = Any
# A celery.beat.ScheduleEntry.
BeatEntry = Any

# The errors with which a pool reports the end of a task's process.
_KILLED = (WorkerLostError, Terminated, SystemExit, KeyboardInterrupt)
_RECOVERED = Outcome(End.SUCCEEDED, "its process has died, but the task had finished or is retried")


def revoke_memory_s() -> float:
    """Returns for how long a worker remembers a revoked id."""
    from celery.worker import state

    return float(state.REVOKE_EXPIRES)


def pool_slots(consumer: WorkerConsumer) -> int:
    """Returns how many tasks the pool can run at once now. A process that is still starting does not count."""
    pool, size = consumer.pool._pool, pool_size(consumer)
    return min(len(pool._all_inqueues), size) if isinstance(pool, AsynPool) else size


def pool_size(consumer: WorkerConsumer) -> int:
    """Returns the number of slots that the pool has, or is starting."""
    # Before 5.7, the gevent pool's `num_processes` counts the tasks that are running.
    pool = consumer.pool
    size = int(pool._pool.size if pool.is_green else pool.num_processes)
    autoscaler = getattr(consumer.controller, "autoscaler", None)
    return size if autoscaler is None else min(size, int(autoscaler.max_concurrency))


def most_slots(consumer: WorkerConsumer) -> int:
    """Returns the number of slots to which the pool can grow."""
    autoscaler = getattr(consumer.controller, "autoscaler", None)
    return pool_size(consumer) if autoscaler is None else int(autoscaler.max_concurrency)


def grow_pool(consumer: WorkerConsumer) -> None:
    """Lets the autoscaler look at the waiting tasks. Celery does not, for one that had an `eta` or a rate limit."""
    with (autoscaler := consumer.controller.autoscaler).mutex:
        autoscaler.maybe_scale()


def has_own_strategy(app: Celery, task_name: str) -> bool:
    """Whether the task may go to the pool without passing `intercept_requests`, as those of celery-batches do."""
    if (task := app.tasks.get(task_name)) is None:
        return False
    return bool(task.Strategy != Task.Strategy or type(task).start_strategy is not Task.start_strategy)


def intercept_requests(consumer: WorkerConsumer, receiver: Callable[[Request], None]) -> Callable[[Request], None]:
    """Sends requests to `receiver` once their time and their rate limit allow them to run.

    Returns the function that passes a request on to the pool. Call it before the consumer starts.
    """
    to_pool: Callable[[Request], None] = consumer.on_task_request
    consumer.on_task_request = receiver
    return to_pool


def watch_decode_errors(consumer: WorkerConsumer, receiver: Callable[[Any, BaseException], None]) -> None:
    """Celery has no signal for a message that it cannot decode, and acknowledges it."""
    original = consumer.on_decode_error

    def on_decode_error(message: Any, error: BaseException) -> None:
        receiver(message, error)
        original(message, error)

    consumer.on_decode_error = on_decode_error


def delivery_tag_of(context: Any) -> object:
    """Takes the `request` of the signal `task_revoked`."""
    return (getattr(context, "properties", None) or {}).get("delivery_tag")


def forget(request: Request) -> None:
    """Removes a request that will not run here, or no longer does, from what `inspect` shows."""
    from celery.worker import state

    state.reserved_requests.discard(request)
    state.active_requests.discard(request)
    if state.requests.get(request.id) is request:
        del state.requests[request.id]


def has_started(request: Request) -> bool:
    return request.time_start is not None


def is_cold_shutdown() -> bool:
    from celery.worker import state

    # The value is an exit status, which may be 0.
    return state.should_terminate is not None and state.should_terminate is not False


def has_rate_limit(consumer: WorkerConsumer, task_name: object) -> bool:
    return consumer.task_buckets.get(task_name) is not None and not consumer.disable_rate_limits


def forget_throttled(consumer: WorkerConsumer, task_name: object, delivery_tag: object) -> None:
    """Removes a request that waits for its rate limit, so that it uses no token."""
    if (bucket := consumer.task_buckets.get(task_name)) is not None:
        for item in [item for item in bucket.contents if item[0].message.delivery_tag == delivery_tag]:
            bucket.contents.remove(item)


def mark_redelivered(request: Request) -> None:
    request.delivery_info["redelivered"] = True


def discard_as_revoked(request: Request) -> Outcome:
    """Stores the state REVOKED, counts the task for its chord, and sends the signal `task_revoked`."""
    request._announce_revoked("revoked", False, None, False)
    return CANCELLED


def fail_as_lost(request: Request, reason: str) -> Outcome:
    """Does what Celery does if a task's process has died: stores the failure, calls errbacks and ends the chord."""
    error = WorkerLostError(reason)
    if _has_stored_success(request):
        count_again(request)
        forget(request)
        return SUCCEEDED
    if request.task.acks_late:
        # `on_failure` would requeue it.
        forget(request)
        request.task.backend.mark_as_failure(
            request.id, error, request=request._context, store_result=request.store_errors
        )
        return failure(End.DEAD_LETTER, error)
    recoveries = _watch_recoveries(request)
    try:
        raise error
    except WorkerLostError:
        request.on_failure(ExceptionInfo())
    return _RECOVERED if any(recoveries) else failure(End.DEAD_LETTER, error)


def _watch_recoveries(request: Request) -> list[object]:
    """Returns a list that gets a true value if `on_failure` finds a lost task's success, or sends its retry.

    Celery does either only from 5.7 on.
    """
    results: list[object] = []

    def call(original: Callable[..., object], *args: object) -> object:
        results.append(original(*args))
        return results[-1]

    for name in ("_success_was_stored", "_retry_worker_lost"):
        if hasattr(request, name):
            setattr(request, name, partial(call, getattr(request, name)))
    return results


def _has_stored_success(request: Request) -> bool:
    """Whether the task had finished before its process died."""
    backend = request.task.backend
    if request.ignore_result or isinstance(backend, DisabledBackend):
        return False
    return bool(backend.get_state(request.id) == states.SUCCESS)


# A chord's member stores its result, and is then counted. The last one also sends the callback. If its process dies
# between these steps, Celery leaves the chord hanging, so the next lease of that member has it counted again.


def _can_count_again(request: Request) -> bool:
    """Whether the task is a chord's member, and its backend ignores a second count, as Redis's and ours do."""
    if isinstance(backend := request.task.backend, Backend):
        return bool(request.chord)
    # Before 5.7, Redis recognizes a repeat only by its serialized result.
    is_same_text = getattr(backend, "_chord_zset", False) and backend.serializer == "json"
    return bool(request.chord) and (_locks_chords(backend) or is_same_text)


def count_again(request: Request) -> None:
    """Counts a chord's member if it has stored its success."""
    if _can_count_again(request) and _has_stored_success(request):
        backend = request.task.backend
        backend.on_chord_part_return(request._context, states.SUCCESS, backend.get_result(request.id))


def _locks_chords(backend: Any) -> bool:
    """From 5.7 on, Redis lets a chord's last member send the callback under a lock, which expires after its death."""
    return hasattr(type(backend), "_chord_claim_extend_script")


def is_chord_locked(request: Request) -> bool:
    """Whether the task's chord is locked, so that a count would not send the callback."""
    backend = request.task.backend
    if not (request.chord and request.group and _locks_chords(backend)):
        return False
    return backend.client.get(backend.get_key_for_group(request.group, ".c")) not in (None, b"done", "done")


def send_callbacks_once(app: Celery) -> None:
    """Keeps a member that is counted again from sending its chord's callback twice. Call it before the pool forks.

    It changes only this application's backends, of which each thread may get its own.
    """
    if "_get_backend" not in vars(app):
        new_backend = app._get_backend
        app._get_backend = lambda: _sending_callbacks_once(new_backend())
    for backend in (app.backend, *(task.backend for task in app.tasks.values())):
        _sending_callbacks_once(backend)


def _sending_callbacks_once(backend: Any) -> Any:
    if hasattr(original := backend.on_chord_part_return, "is_repeatable") or isinstance(backend, Backend):
        return backend

    @wraps(original)
    def on_chord_part_return(request: Any, *args: Any, **kwargs: Any) -> Any:
        is_first = not (getattr(request, "delivery_info", None) or {}).get("redelivered")
        with sends.repeatable(uuid.uuid5(uuid.NAMESPACE_URL, f"chord/{request.group}").hex, is_first=is_first):
            return original(request, *args, **kwargs)

    vars(on_chord_part_return)["is_repeatable"] = True
    backend.on_chord_part_return = on_chord_part_return
    return backend


class Watch:
    """Finds out how a request ends, by wrapping the callbacks through which the pool tells it.

    An acknowledgement does not tell: without `acks_late` it precedes the task, and it is the same for a failure.
    `on_end` is called after Celery's own callback, on the pool's thread, and possibly more than once.
    """

    _WRAPPED = ("execute_using_pool", "on_success", "on_failure", "on_timeout", "reject")

    def __init__(self, request: Request, on_end: Callable[[Outcome], None]) -> None:
        self._request = request
        self._on_end = on_end
        self._is_requeued = False
        for name in self._WRAPPED:
            setattr(request, name, partial(getattr(self, f"_{name}"), getattr(request, name)))

    def close(self) -> None:
        """Breaks the reference cycle, so that the task's arguments are freed at once."""
        for name in self._WRAPPED:
            delattr(self._request, name)

    def _execute_using_pool(self, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """The pools of threads and of greenlets call no callback if Celery's own code raises, as for a MemoryError."""
        result = original(*args, **kwargs)
        if (future := getattr(result, "f", None)) is not None:
            future.add_done_callback(lambda _: self._crashed(None if future.cancelled() else future.exception()))
        elif hasattr(result, "link_exception"):
            result.link_exception(lambda _: self._crashed(result.exception))
        return result

    def _crashed(self, error: BaseException | None) -> None:
        if error is not None:
            self._on_end(failure(End.RETRIED, error))

    def _reject(self, original: Callable[..., None], requeue: bool = False) -> None:
        self._is_requeued |= bool(requeue) and not self._request.acknowledged
        original(requeue=requeue)

    def _on_success(self, original: Callable[..., Any], returned: Any, **kwargs: Any) -> Any:
        """The pool calls this for an error of the task too, and Celery then calls `on_failure`."""
        try:
            result = original(returned, **kwargs)
        except BaseException as error:
            self._crashed(error)
            raise
        # A killed greenlet returns without a run time. A shutdown also cancels tasks that have finished meanwhile.
        _, _, run_time_s = returned
        self._on_end(RETURNED if run_time_s is None and self._request._already_cancelled else SUCCEEDED)
        return result

    def _on_timeout(self, original: Callable[..., Any], soft: bool, timeout: float) -> Any:
        try:
            return original(soft, timeout)
        except OperationalError as error:
            return self._leave_to_next_lease(error)
        finally:
            if not soft:
                self._on_end(self._outcome_of(TimeLimitExceeded(timeout), None))

    def _on_failure(self, original: Callable[..., Any], info: ExceptionInfo, *args: Any, **kwargs: Any) -> Any:
        # The prefork pool's pickling removes this wrapper. A Retry has an `exc` too, which is its cause.
        error = info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception
        request = self._request
        recoveries = _watch_recoveries(request) if isinstance(error, _KILLED) else []
        try:
            if isinstance(error, WorkerLostError) and _can_count_again(request) and _has_stored_success(request):
                # The job's next lease has the member counted again.
                self._is_requeued = True
                return forget(request)
            return original(info, *args, **kwargs)
        except OperationalError as outage:
            return self._leave_to_next_lease(outage)
        finally:
            self._on_end(_RECOVERED if any(recoveries) else self._outcome_of(error, info))

    def _leave_to_next_lease(self, outage: Exception) -> None:
        """The main loop cannot wait for the cluster, and the task's state and its chord must not be left open."""
        logger.warning("the end of the task %s will be stored after the outage: %s", self._request.id, outage)
        self._is_requeued = True
        forget(self._request)

    def _outcome_of(self, error: BaseException, info: ExceptionInfo | None) -> Outcome:
        request = self._request
        if isinstance(error, _KILLED) and (request._already_cancelled or is_cold_shutdown()):
            # A cold shutdown has killed the task, and has stored no failure. The next worker decides about it.
            return RETURNED
        if self._is_requeued:
            return failure(End.REQUEUED, error) if isinstance(error, Reject) else failure(End.RETRIED, error, info)
        if noted := noted_retry(info):
            return noted
        if isinstance(error, (Retry, Ignore, *request.task.throws)):
            return Outcome(End.SUCCEEDED, heading_of(type(error).__name__, error))
        return task_failure(error, info)


def is_default_scheduler(scheduler: Any) -> bool:
    """Takes a class or its name, as the setting `beat_scheduler` does."""
    name = scheduler if isinstance(scheduler, str) else f"{scheduler.__module__}.{scheduler.__qualname__}"
    return name.replace(":", ".") in ("celery.beat.PersistentScheduler", "celery.beat.Scheduler")


def default_entries(app: Celery) -> dict[str, Mapping[str, Any]]:
    """Returns the entries that beat adds to `beat_schedule`. Without a result backend, they would do nothing."""
    scheduler = beat.Scheduler(app, lazy=True)
    if not isinstance(app.backend, DisabledBackend):
        scheduler.install_default_entries({})
    return {name: dict(entry, last_run_at=None) for name, entry in scheduler.schedule.items()}


def beat_entry(app: Celery, name: str, fields: Mapping[str, Any]) -> BeatEntry:
    return beat.ScheduleEntry(**dict(fields, name=name, app=app))


class _Sender(beat.Scheduler):  # type: ignore[misc]
    """Keeps the error that `apply_entry` only logs. That method is the one that tools such as Sentry instrument."""

    error: BaseException | None = None

    def apply_async(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return super().apply_async(*args, **kwargs)
        except beat.SchedulingError as error:
            self.error = error.__context__ or error
            raise


def send_entry(app: Celery, entry: BeatEntry, task_id: str) -> None:
    """Sends an entry's task as beat does, and raises the error of the send."""
    sender, options = _Sender(app, lazy=True), {"task_id": task_id, **entry.options}
    options["headers"] = dict(options.get("headers") or {})
    sender.apply_entry(beat_entry(app, entry.name, dict(entry, options=options)))
    if sender.error is not None:
        raise sender.error


class BeatService:
    """A celery.beat.Service: the loop of `celery beat` and of `celery worker --beat`, and its scheduler."""

    def __init__(self, service: Any) -> None:
        self._service = service
        self.app: Celery = service.app

    @property
    def scheduler_name(self) -> str:
        aliases = dict(load_extension_class_names("celery.beat_schedulers"))
        kind = symbol_by_name(self._service.scheduler_cls, aliases=aliases)
        return f"{kind.__module__}.{kind.__qualname__}"

    @property
    def is_loaded(self) -> bool:
        return "scheduler" in vars(self._service)

    @property
    def is_stopping(self) -> bool:
        return bool(self._service._is_shutdown.is_set())

    def after_end(self, receiver: Callable[[], None]) -> None:
        """Beat closes its scheduler in `sync`: at the end of its loop, and before that in its signal handler."""
        original = self._service.sync

        def sync() -> None:
            try:
                original()
            finally:
                receiver()

        self._service.sync = sync

    def load(self) -> None:
        self._service.scheduler = self._service.get_scheduler()

    def unload(self) -> None:
        """Closes the scheduler. An empty one takes its place, because beat would load another in order to close it."""
        old = vars(self._service).get("scheduler")
        self._service.scheduler = beat.Scheduler(self.app, lazy=True)
        if old is not None:
            _drop_unsaved_runs(old)
            old.close()

    def announce(self) -> None:
        """Lets the receivers of `beat_init` set up a new scheduler. RedBeat takes its own lock there."""
        signals.beat_init.send(sender=self._service)

    def intercept(self, tick: Callable[..., float], send: Callable[..., Any]) -> None:
        """Wraps the scheduler's `tick` and `apply_async`. Each wrapper gets the original as its first argument."""
        scheduler = self._service.scheduler
        scheduler.tick, scheduler.apply_async = partial(tick, scheduler.tick), partial(send, scheduler.apply_async)

    def save(self) -> None:
        """Stores the entries' last runs, which beat does only every three minutes."""
        self._service.scheduler._do_sync()

    @property
    def entries(self) -> Mapping[str, BeatEntry]:
        """The scheduler's entries, by name."""
        return dict(self._service.scheduler.schedule)

    def set_last_run(self, name: str, last_run: datetime) -> None:
        scheduler = self._service.scheduler
        # With only an offset from UTC, Celery before 5.7 would miss a change of the clocks.
        scheduler.schedule[name].last_run_at = last_run.astimezone(self.app.timezone)
        # The next tick sorts the entries again.
        scheduler._heap = None

    def take_back(self, entry: BeatEntry) -> None:
        """Makes an entry due again. A scheduler counts a run before it sends the task."""
        scheduler = self._service.scheduler
        _drop_unsaved_runs(scheduler)
        scheduler.schedule[entry.name], scheduler._heap = entry, None


def _drop_unsaved_runs(scheduler: Any) -> None:
    """django-celery-beat and its imitations would write them later, over those of another beat."""
    getattr(scheduler, "_dirty", set()).clear()
