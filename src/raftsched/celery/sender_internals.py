"""The part of internals.py that every process needs. It imports neither Celery's worker nor its beat."""

import inspect
import sys
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from celery import Celery, _state, signals, states
from celery.exceptions import Retry
from celery.result import barrier

# The local variable that holds a celery.beat.Service, by the module and name of a function, and whether it has started.
_BEAT_FRAMES = {("celery.beat", "start"): ("self", True), ("celery.apps.beat", "start_scheduler"): ("service", False)}
# A worker that must confirm a revoke of up to this many ids stores their states first, as it does on other backends.
_MOST_CONFIRMED_IDS = 20


class CallingBeat(NamedTuple):
    service: Any
    has_started: bool


def apps_with_broker(url: str) -> list[Celery]:
    apps = [app for app in list(_state._get_active_apps()) if app.configured]
    return [app for app in apps if url in (app.conf.broker_read_url, app.conf.broker_write_url)]


def calling_beat() -> CallingBeat | None:
    """Returns the beat whose banner or loop has led to this call. One that is loading its scheduler does not count."""
    frame = inspect.currentframe()
    while frame is not None:
        if found := _BEAT_FRAMES.get((frame.f_globals.get("__name__", ""), frame.f_code.co_name)):
            variable, has_started = found
            if hasattr(service := frame.f_locals.get(variable), "get_scheduler"):
                return None if has_started and "scheduler" not in vars(service) else CallingBeat(service, has_started)
        frame = frame.f_back
    return None


def is_unconfirmed_revoke() -> bool:
    """Whether the command `revoke` has called the calling method of a backend, and need not wait for it.

    Celery passes no sign of that, so this looks at the stack.
    """
    frame: Any = sys._getframe(2)
    if (frame.f_code.co_name, frame.f_globals.get("__name__")) != ("_revoke", "celery.worker.control"):
        return False
    if len(frame.f_locals["task_ids"]) > _MOST_CONFIRMED_IDS:
        return True
    while frame is not None and frame.f_code.co_name != "handle_call":
        frame = frame.f_back
    return frame is None


def callback_owner() -> Literal["program", "group"] | None:
    """Says for whose callback a backend's `add_pending_result` was called. `AsyncResult.get` calls it for none."""
    frame = sys._getframe(2)
    if (frame.f_code.co_name, frame.f_globals.get("__name__")) == ("get", "celery.result"):
        return None
    return "group" if isinstance(frame.f_locals.get("callback"), barrier) else "program"


def is_automatic_start(state: str, result: object) -> bool:
    """Whether Celery stores this state for `task_track_started`."""
    return state == states.STARTED and isinstance(result, dict) and result.keys() == {"pid", "hostname"}


def before_beat_starts(service: Any, receiver: Callable[[Any], None]) -> None:
    """The signal `beat_init` comes after the scheduler has loaded its state. Only the first receiver counts."""
    if "start" in vars(service):
        return
    original = service.start

    def start(*args: Any, **kwargs: Any) -> None:
        try:
            receiver(service)
        except BaseException:
            if "scheduler" in vars(service):
                service.sync()
            raise
        original(*args, **kwargs)

    service.start = start


def embedded_beat(worker: Any) -> Any:
    """Returns the service of `celery worker --beat`, or None."""
    return getattr(getattr(worker, "beat", None), "service", None)


@signals.task_retry.connect  # type: ignore[untyped-decorator]
def _on_retry(sender: Any, reason: object = None, einfo: Any = None, **_signal: object) -> None:
    """It is connected here, because a pool's process that is spawned instead of forked knows only how to send.

    Celery also sends this signal for a task that it cancels, without `reason` and `einfo`.
    """
    if isinstance(reason, Retry) and einfo is not None:
        from raftsched.celery import failures

        failures.note_retry(sender, reason, einfo)
