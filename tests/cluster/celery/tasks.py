"""A Celery application that knows nothing of raftsched. Its settings come from the environment.

Each task appends a line to a file when it starts. A task that is *held* runs until the test creates a file of its name.
"""

import contextlib
import json
import os
import signal
import time
from functools import partial
from pathlib import Path
from typing import Any

from celery import Celery, Task, bootsteps, shared_task, signals
from celery.exceptions import Ignore, Reject, SoftTimeLimitExceeded
from kombu import Consumer, Queue

SETTINGS_VARIABLE = "TEST_CELERY_SETTINGS"
DIRECTORY_VARIABLE = "TEST_CELERY_DIRECTORY"
STARTS_FILE = "starts"

app = Celery("shop", set_as_current=SETTINGS_VARIABLE in os.environ)
app.conf.update(json.loads(os.environ.get(SETTINGS_VARIABLE, "{}")))


class CardDeclined(ValueError):
    pass


class Batching(bootsteps.ConsumerStep):
    """A custom consumer that notes the messages of the queue "plain", and acknowledges them all at the body "last"."""

    def get_consumers(self, channel: Any) -> list[Consumer]:
        batch = []

        def receive(body: str, message: Any) -> None:
            _start(body)
            if body == "again" and not message.delivery_info.get("redelivered"):
                message.requeue()
                return
            batch.append(message)
            while body == "last" and batch:
                batch.pop().ack()

        return [Consumer(channel, [Queue("plain")], callbacks=[receive], accept=["json"])]


if app.conf.get("has_custom_consumer"):
    app.steps["consumer"].add(Batching)


def _start(name: str) -> Path:
    directory = Path(os.environ[DIRECTORY_VARIABLE])
    with (directory / STARTS_FILE).open("a") as starts:
        starts.write(f"{name}\n")
    return directory


def _hold(name: str) -> str:
    released = _start(name) / name
    while not released.exists():
        time.sleep(0.02)
    return name


@shared_task(name="shop.add")
def add(x: int, y: int) -> int:
    return x + y


@shared_task(name="shop.echo")
def echo(value: Any) -> Any:
    return value


@shared_task(name="shop.note")
def note(name: str, seconds: float = 0.0) -> str:
    _start(name)
    time.sleep(seconds)
    return name


@shared_task(name="shop.note_late", acks_late=True)
def note_late(name: str, seconds: float = 0.0) -> str:
    return note(name, seconds)


@shared_task(name="shop.limited", rate_limit="4/s")
def limited(name: str) -> None:
    _start(name)


@shared_task(name="shop.hold")
def hold(name: str) -> str:
    return _hold(name)


@shared_task(name="shop.hold_late", acks_late=True, bind=True)
def hold_late(self: Task, name: str) -> list[object]:
    return [_hold(name), self.request.delivery_info["redelivered"]]


class _Direct(Task):
    """Passes its messages to the pool itself, and acknowledges them late, as celery-batches does."""

    def Strategy(self, _task: Task, _app: Celery, consumer: Any) -> Any:
        def receive(message: Any, _body: object, *_rest: object) -> None:
            consumer.pool.apply_async(_hold, message.payload[0], callback=lambda _name: message.ack())

        return receive


@shared_task(name="shop.hold_directly", base=_Direct)
def hold_directly(name: str) -> str:
    return _hold(name)


@shared_task(name="shop.charge", throws=(KeyError,))
def charge(name: str, error: str = "declined") -> str:
    if not (_start(name) / name).exists():
        raise KeyError(name) if error == "expected" else CardDeclined(f"the card of {name} has expired")
    return name


class _ReleasesItsRetry(Task):
    def on_retry(self, _error: Exception, _id: str, args: list[str], *_rest: object) -> None:
        (Path(os.environ[DIRECTORY_VARIABLE]) / f"{args[0]}-again").touch()


@shared_task(name="shop.autoretry_once", bind=True, autoretry_for=(KeyError,), default_retry_delay=0)
def autoretry_once(self: Task) -> int:
    if not self.request.retries:
        raise KeyError("not yet")
    return int(self.request.retries)


@shared_task(name="shop.bank_is_down", autoretry_for=(ConnectionError,), default_retry_delay=600)
def bank_is_down(_ballast: str) -> None:
    raise ConnectionError("the bank is down")


@shared_task(name="shop.retry_once", bind=True, base=_ReleasesItsRetry)
def retry_once(self: Task, name: str) -> int:
    if not self.request.retries:
        _start(name)
        raise self.retry(countdown=0)
    # Celery sends the retry, and only then stores the state RETRY, with a check for SUCCESS that is not atomic. On any
    # broker, that can overwrite the result of a quick retry. `on_retry` is called once the state is stored.
    _hold(f"{name}-again")
    return self.request.retries


@shared_task(name="shop.requeue_once", bind=True, acks_late=True)
def requeue_once(self: Task, name: str) -> str:
    _start(name)
    if not self.request.delivery_info["redelivered"]:
        raise Reject("not now", requeue=True)
    return name


@shared_task(name="shop.requeue_until", bind=True, acks_late=True)
def requeue_until(self: Task, name: str, awaited: str) -> bool:
    """Requeues itself until the task `awaited` has started."""
    _start(name)
    if awaited not in (Path(os.environ[DIRECTORY_VARIABLE]) / STARTS_FILE).read_text().split():
        raise Reject("locked", requeue=True)
    return bool(self.request.delivery_info["redelivered"])


@shared_task(name="shop.crash", acks_late=True, reject_on_worker_lost=True)
def crash(name: str) -> None:
    _start(name)
    os.kill(os.getpid(), signal.SIGKILL)


@shared_task(name="shop.crash_once", bind=True, retry_on_worker_lost=True, default_retry_delay=0)
def crash_once(self: Task, name: str) -> str:
    if not self.request.retries:
        crash(name)
    return note(name)


@shared_task(name="shop.finale")
def finale(results: list[Any], name: str) -> list[Any]:
    """A chord's callback. The first process that sends it dies, "before" or "after" the send as `name` begins."""
    _start(name)
    return results


def _die_once(moment: str, sender: str, body: Any, **_signal: object) -> None:
    if sender == finale.name and (name := body[0][1]).startswith(moment):
        with contextlib.suppress(FileExistsError):
            (Path(os.environ[DIRECTORY_VARIABLE]) / f"{name}-died").touch(exist_ok=False)
            os.kill(os.getpid(), signal.SIGKILL)


signals.before_task_publish.connect(partial(_die_once, "before"), weak=False)
signals.after_task_publish.connect(partial(_die_once, "after"), weak=False)


@shared_task(name="shop.compute", bind=True)
def compute(self: Task, name: str, steps: int, holds: bool = True) -> str:
    """Reports its steps, and is then held without yielding to another greenlet. It fails if `name` says so."""
    for step in range(1, steps + 1):
        self.update_state(state="PROGRESS", meta={"step": step})
    released = _start(name) / name
    while holds and not released.exists():
        os.sched_yield()
    if name.startswith("ignored"):
        raise Ignore
    if name.startswith("failing"):
        raise CardDeclined(name)
    return name


@shared_task(name="shop.report", bind=True)
def report(self: Task, name: str, size: int = 0, pauses: bool = True) -> None:
    """Reports progress until it is killed, and once more after that."""
    try:
        _start(name)
        while True:
            self.update_state(state="PROGRESS")
            if pauses:
                time.sleep(0.001)
    finally:
        self.update_state(state="PROGRESS", meta="x" * size)


@shared_task(name="shop.repeat")
def repeat(text: str, times: int) -> str:
    return text * times


@shared_task(name="shop.measure")
def measure(values: list[str]) -> list[int]:
    return [len(value) for value in values]


@shared_task(name="shop.stubborn")
def stubborn(name: str) -> None:
    """Keeps its process busy after it was terminated."""
    try:
        _hold(name)
    except SoftTimeLimitExceeded:
        _hold(f"{name}-cleanup")
