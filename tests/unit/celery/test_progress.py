"""The states that a running task reports, on a real node. The test's thread runs the task, and decides the races."""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any

import pytest
from celery import Celery, states
from celery.app import trace

from raftsched.celery.broker import Broker, BrokerUnavailable
from raftsched.celery.results import deferred, progress
from raftsched.client import KeyWrite
from tests.unit.celery.support import app as app
from tests.unit.client.conftest import node as node


def run(app: Celery, body: Callable[[Any], None], **options: Any) -> None:
    """Runs the task "t" as a worker does. It stores no outcome."""
    failures = []

    @app.task(bind=True, shared=False, **options)
    def reporting(self: Any) -> None:
        try:
            body(self)
        except BaseException as error:  # noqa: BLE001
            failures.append(error)
        self.request.ignore_result = True

    trace.build_tracer(reporting.name, reporting, app=app)("t", (), {}, {"id": "t"})
    if failures:
        raise failures[0]


def stored(app: Celery) -> tuple[str, Any]:
    """Reads as another process does, without waiting for a deferred state."""
    value = app.backend.store.read([key := app.backend._key_of("t")]).get(key)
    meta = app.backend.decode(value[1:]) if value else {"status": states.PENDING, "result": None}
    return meta["status"], meta["result"]


def store_elsewhere(app: Celery, state: str) -> None:
    value = app.backend.encode({"status": state, "result": None}).encode()
    app.backend.store.write([KeyWrite.put(app.backend._key_of("t"), b"=" + value)])


@contextmanager
def thread_paused(app: Celery) -> Iterator[None]:
    writes = deferred.writes_for(app.backend.store.broker)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(writes, "_send_batch", lambda: not writes.has_outage)
        yield


def test_a_state_is_stored_when_the_call_returns_unless_the_task_was_killed(app: Celery) -> None:
    def body(task: Any) -> None:
        for step, before in enumerate([states.FAILURE, None, "PAUSED"]):
            if before:
                store_elsewhere(app, before)
            task.update_state(state=states.STARTED, meta=step)
            assert stored(app) == (states.STARTED, step)
        store_elsewhere(app, states.REVOKED)
        task.update_state(state="PROGRESS")

    run(app, body)
    assert stored(app) == (states.REVOKED, None)


def test_a_state_does_not_replace_one_that_arrives_during_its_write(app: Celery) -> None:
    def decide(_found: object) -> list[KeyWrite]:
        store_elsewhere(app, "ABORTED")
        return [KeyWrite.put(app.backend._key_of("t"), b"late")]

    app.backend.store.update(app.backend._key_of("t"), decide)
    assert stored(app) == ("ABORTED", None)


@pytest.mark.parametrize(("later", "wanted"), [(None, ("PROGRESS", 49)), ("ABORTED", ("ABORTED", None))])
def test_a_tight_loop_stores_its_last_state_but_not_over_a_later_one(
    app: Celery, monkeypatch: pytest.MonkeyPatch, later: str | None, wanted: object
) -> None:
    # By this clock, a write takes 60 ms, and the task itself no time.
    update_keys, clock_s = Broker.update_keys, [0.0]

    def slowly(*args: Any, **options: Any) -> None:
        clock_s[0] += 0.06
        update_keys(*args, **options)

    monkeypatch.setattr(Broker, "update_keys", slowly)
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: clock_s[0], sleep=time.sleep))

    def body(task: Any) -> None:
        with thread_paused(app):
            for step in range(50):
                task.update_state(state="PROGRESS", meta=step)
            assert stored(app) == ("PROGRESS", 8)
            clock_s[0] += 0.02
            task.update_state(state="PROGRESS", meta="after a pause")
            assert stored(app) == ("PROGRESS", "after a pause")
            task.update_state(state="PROGRESS", meta=49)
            if later:
                store_elsewhere(app, later)

    run(app, body)
    assert stored(app) == wanted


@pytest.mark.parametrize("later", [None, "ABORTED"])
def test_an_outage_holds_up_one_report(app: Celery, later: str | None) -> None:
    calls = []

    def unavailable(*args: Any, **_options: Any) -> None:
        calls.append(args)
        raise BrokerUnavailable

    def body(task: Any) -> None:
        task.update_state(state="PROGRESS", meta="before")
        with thread_paused(app), pytest.MonkeyPatch.context() as patched:
            patched.setattr(app.backend.store.broker, "update_keys", unavailable)
            for step in range(3):
                task.update_state(state="PROGRESS", meta=step)
            if later:
                store_elsewhere(app, later)

    run(app, body)
    assert (len(calls), stored(app)) == (1, (later, None) if later else ("PROGRESS", 2))


@pytest.mark.parametrize("later", [None, "ABORTED"])
def test_the_automatic_start_is_deferred(app: Celery, monkeypatch: pytest.MonkeyPatch, later: str | None) -> None:
    store_elsewhere(app, states.FAILURE)
    monkeypatch.setattr(deferred.writes_for(app.backend.store.broker), "_send_batch", lambda: True)

    def body(_task: Any) -> None:
        try:
            assert stored(app)[0] == states.FAILURE
            if later:
                store_elsewhere(app, later)
        finally:
            monkeypatch.undo()

    run(app, body, track_started=True)
    assert stored(app)[0] == (later or states.STARTED)


@pytest.mark.parametrize("later", [None, "ABORTED"])
def test_a_task_reads_its_deferred_state_without_waiting_for_it(app: Celery, later: str | None) -> None:
    def body(_task: Any) -> None:
        if later:
            store_elsewhere(app, later)
        assert (app.backend.get_state("t"), stored(app)[0]) == (later or states.STARTED, later or states.PENDING)
        paused.close()

    with ExitStack() as paused:
        paused.enter_context(thread_paused(app))
        run(app, body, track_started=True)


@pytest.mark.parametrize(("gap_s", "wanted"), [(0, "ABORTED"), (1, "PROGRESS")])
def test_an_abort_between_a_check_and_the_report_that_follows_it_stays(
    app: Celery, monkeypatch: pytest.MonkeyPatch, gap_s: float, wanted: str
) -> None:
    clock_s = [0.0]
    monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: clock_s[0], sleep=time.sleep))

    def body(task: Any) -> None:
        task.update_state(state="PROGRESS")
        assert app.backend.get_state("t") == "PROGRESS"
        store_elsewhere(app, "ABORTED")
        clock_s[0] += gap_s
        task.update_state(state="PROGRESS")
        assert app.backend.get_state("t") == wanted
        task.update_state(state="CLEANUP")

    run(app, body)
    assert stored(app)[0] == "CLEANUP"


@pytest.mark.parametrize(("before", "wanted"), [(states.RETRY, "WAITING"), ("SENT", "WAITING"), ("ABORTED", "ABORTED")])
def test_a_first_state_in_an_outage_replaces_only_one_from_before_the_run(
    app: Celery, before: str, wanted: str
) -> None:
    store_elsewhere(app, before)

    def body(task: Any) -> None:
        with thread_paused(app):
            deferred.writes_for(app.backend.store.broker).has_outage = True
            task.update_state(state="WAITING")

    run(app, body)
    assert stored(app)[0] == wanted


def test_the_coroutines_of_a_task_share_its_progress(app: Celery) -> None:
    async def report(task: Any) -> object:
        task.update_state(state="PROGRESS")
        return app.backend._progress_of(app.backend._key_of("t"))

    def body(task: Any) -> None:
        assert asyncio.run(report(task)) is asyncio.run(report(task))

    run(app, body)
