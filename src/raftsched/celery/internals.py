"""The adapter's use of those parts of Celery that its manual does not promise to keep.

A new release of Celery is supported once this file has been checked against it, and Celery's own tests pass; see
docs/testing.md. Celery's worker is imported lazily, because a process that only sends does not load it.
"""

import traceback
from collections.abc import Callable
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import Celery, _state, states
from celery.backends.base import DisabledBackend
from celery.exceptions import Ignore, Reject, Retry, Terminated, TimeLimitExceeded, WorkerLostError

from raftsched.celery.protocol import End, Outcome
from raftsched.client.messages.failure_reports import MAX_ERROR_BYTES, class_names, truncate

# A celery.worker.request.Request: one message of a task, in the worker's main process.
Request = Any
# A celery.worker.consumer.Consumer, which is the parent of the bootsteps that use the broker.
WorkerConsumer = Any

_HEADING_BYTES = 1_024
_SUCCEEDED = Outcome(End.SUCCEEDED)


def apps_with_broker(url: str) -> list[Celery]:
    apps = [app for app in list(_state._get_active_apps()) if app.configured]
    return [app for app in apps if url in (app.conf.broker_read_url, app.conf.broker_write_url)]


def revoke_memory_s() -> float:
    """Returns for how long a worker remembers a revoked id."""
    from celery.worker import state

    return float(state.REVOKE_EXPIRES)


def pool_slots(consumer: WorkerConsumer) -> int:
    """Returns how many tasks can run at once. An autoscaler grows the pool only for tasks that have arrived."""
    autoscaler = getattr(consumer.controller, "autoscaler", None)
    return int(autoscaler.max_concurrency if autoscaler else consumer.pool.num_processes)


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
    """Removes a request that will not run here from `inspect reserved`."""
    from celery.worker import state

    state.reserved_requests.discard(request)
    if state.requests.get(request.id) is request:
        del state.requests[request.id]


def has_started(request: Request) -> bool:
    return request.time_start is not None


def mark_redelivered(request: Request) -> None:
    request.delivery_info["redelivered"] = True


def discard_as_revoked(request: Request) -> None:
    """Stores the state REVOKED, counts the task for its chord, and sends the signal `task_revoked`."""
    request._announce_revoked("revoked", False, None, False)


def fail_as_lost(request: Request, reason: str) -> Outcome:
    """Does what Celery does if a task's process has died: stores the failure, calls errbacks and ends the chord."""
    error = WorkerLostError(reason)
    if _has_stored_success(request):
        forget(request)
        return _SUCCEEDED
    if request.task.acks_late:
        # `on_failure` would requeue it.
        forget(request)
        request.task.backend.mark_as_failure(
            request.id, error, request=request._context, store_result=request.store_errors
        )
    else:
        try:
            raise error
        except WorkerLostError:
            request.on_failure(ExceptionInfo())
    return failure(End.DEAD_LETTER, error)


def _has_stored_success(request: Request) -> bool:
    """Whether the task had finished before its process died."""
    backend = request.task.backend
    if request.ignore_result or isinstance(backend, DisabledBackend):
        return False
    return bool(backend.get_state(request.id) == states.SUCCESS)


def failure(end: End, error: BaseException, info: ExceptionInfo | None = None) -> Outcome:
    """Describes an error. `info` has its original class even if the pool had to replace the error to pickle it."""
    classes = class_names(error if info is None else info.type)
    heading = _heading(classes[0], error)
    frames = b"" if info is None else info.traceback.encode(errors="replace")[_HEADING_BYTES + 1 - MAX_ERROR_BYTES :]
    return Outcome(end, f"{heading}\n{frames.decode(errors='ignore')}" if frames else heading, classes)


def _heading(class_name: str, error: BaseException) -> str:
    # Unlike `str`, this survives an error whose `__str__` raises.
    message = str(traceback.TracebackException.from_exception(error, limit=0))
    return truncate(f"{class_name}: {message}" if message else class_name, _HEADING_BYTES)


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

    def _on_success(self, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """The pool calls this for an error of the task too, and Celery then calls `on_failure`."""
        try:
            result = original(*args, **kwargs)
        except BaseException as error:
            self._crashed(error)
            raise
        self._on_end(Outcome(End.RETURNED) if self._request._already_cancelled else _SUCCEEDED)
        return result

    def _on_timeout(self, original: Callable[..., Any], soft: bool, timeout: float) -> Any:
        try:
            return original(soft, timeout)
        finally:
            if not soft:
                self._on_end(self._outcome_of(TimeLimitExceeded(timeout), None))

    def _on_failure(self, original: Callable[..., Any], info: ExceptionInfo, *args: Any, **kwargs: Any) -> Any:
        try:
            return original(info, *args, **kwargs)
        finally:
            self._on_end(self._outcome_of(getattr(info.exception, "exc", info.exception), info))

    def _outcome_of(self, error: BaseException, info: ExceptionInfo | None) -> Outcome:
        from celery.worker import state

        request, is_killed = self._request, isinstance(error, WorkerLostError | Terminated | SystemExit)
        if request._already_cancelled or (is_killed and state.should_terminate):
            # A cold shutdown has killed the task, and has stored no failure. The next worker decides about it.
            return Outcome(End.RETURNED)
        if self._is_requeued:
            return Outcome(End.RETURNED) if isinstance(error, Reject) else failure(End.RETRIED, error, info)
        if isinstance(error, (Retry, Ignore, *request.task.throws)):
            return Outcome(End.SUCCEEDED, _heading(type(error).__name__, error))
        return failure(End.DEAD_LETTER, error, info)
