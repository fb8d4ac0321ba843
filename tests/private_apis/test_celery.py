"""Celery and kombu, as celery/internals.py, celery/sender_internals.py and the result backend use them.

These tests describe the newest supported release. tests/cluster/celery/test_releases.py runs the earlier ones.
"""

import inspect
import os
import time
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any
from unittest import mock

import gevent
import pytest
from billiard.einfo import ExceptionInfo
from celery import Celery, _state, beat, states
from celery.app import trace
from celery.apps.beat import Beat
from celery.backends.cache import CacheBackend
from celery.backends.redis import RedisBackend
from celery.concurrency import asynpool, base, prefork, thread
from celery.concurrency import gevent as gevent_pool
from celery.exceptions import WorkerLostError
from celery.worker import control, state
from celery.worker.request import Request
from kombu import pidbox, transport

from raftsched.celery import internals, sender_internals


def idle() -> None:
    pass


@pytest.fixture
def app(request: pytest.FixtureRequest) -> Iterator[Celery]:
    with Celery(broker="memory://", backend="cache+memory://", set_as_current=False) as app:
        app.conf.update(task_default_queue=request.node.name, result_expires=None)
        app.task(name="idle", shared=False)(idle)
        yield app


@pytest.fixture
def received(app: Celery) -> Request:
    """The request that a worker makes of a message."""
    app.tasks["idle"].delay()
    with app.connection_for_read() as connection:
        return Request(app.amqp.queues[app.conf.task_default_queue](connection.default_channel).get(True), app=app)


def test_a_request_has_the_context_that_backends_take(received: Request) -> None:
    assert (received._context.id, received._context.chord) == (received.id, None)


def test_announcing_a_revoke_stores_it(app: Celery, received: Request) -> None:
    """`discard_as_revoked` calls `_announce_revoked`."""
    internals.discard_as_revoked(received)
    assert (app.backend.get_state(received.id), received.acknowledged) == (states.REVOKED, True)


def test_a_request_remembers_that_a_shutdown_has_cancelled_it(received: Request) -> None:
    received.on_accepted(os.getpid(), time.monotonic())
    assert not received._already_cancelled
    received.cancel(SimpleNamespace(terminate_job=lambda _pid, _signal: None))
    assert received._already_cancelled


@pytest.mark.parametrize("recovery", ["_success_was_stored", "_retry_worker_lost", None])
def test_the_recovery_of_a_lost_task_is_seen(app: Celery, received: Request, recovery: str | None) -> None:
    if recovery == "_success_was_stored":
        app.backend.mark_as_done(received.id, 1)
    received.task.retry_on_worker_lost = recovery == "_retry_worker_lost"
    recoveries = internals._watch_recoveries(received)
    try:
        raise WorkerLostError
    except WorkerLostError:
        received.on_failure(ExceptionInfo())
    assert any(recoveries) is (recovery is not None)


def test_the_prefork_pool_lists_a_process_once_it_is_ready() -> None:
    """A real pool would fork the tests' process. tests/cluster/celery has those."""
    assert base.BasePool._pool is None
    assert "_pool" in prefork.TaskPool.on_start.__code__.co_names
    assert prefork.TaskPool.Pool is asynpool.AsynPool
    assert "_all_inqueues" in asynpool.AsynPool.__init__.__code__.co_names
    pool = mock.MagicMock(_pool=[mock.Mock(pid=1), mock.Mock(pid=2)], _all_inqueues=set())
    asynpool.AsynPool.on_process_alive(pool, 1)
    assert len(pool._all_inqueues) == 1


def test_the_other_pools_return_what_tells_of_a_crash(app: Celery) -> None:
    threads, greenlets = thread.TaskPool(1, app=app), gevent_pool.TaskPool(3, app=app)
    assert threads.on_apply(int, (), {}, callback=None).f.exception() is not None
    threads.on_stop()
    greenlets.on_start()
    assert greenlets._pool.size == 3
    result = greenlets.on_apply(int, ("0",), {}, callback=id)
    assert hasattr(result, "link_exception")
    result.join()
    gevent.get_hub().destroy()


@pytest.mark.parametrize("is_ordered", [False, True])
def test_redis_shows_how_it_counts_and_locks_chords(app: Celery, is_ordered: bool) -> None:
    app.conf.result_backend_transport_options = {"result_chord_ordered": is_ordered}
    assert RedisBackend(app=app)._chord_zset is is_ordered
    assert hasattr(RedisBackend, "_chord_claim_extend_script")
    # The suffix of the lock's key.
    assert ".c" in RedisBackend.on_chord_part_return.__code__.co_consts


def test_a_chords_callback_can_be_sent_with_retries(app: Celery) -> None:
    assert app.amqp._retry_publish(abs, -1) == 1


def test_an_application_asks_one_method_for_each_backend(app: Celery) -> None:
    backend = CacheBackend(app, backend="memory")
    app._get_backend = lambda: backend
    assert app.backend is backend


def test_a_backend_stores_every_state_through_one_method(app: Celery) -> None:
    app.backend._ensure_not_eager()
    with mock.patch.object(app.backend, "_store_result") as store:
        app.backend.mark_as_done("id", 1)
    assert store.call_args.args[:3] == ("id", 1, states.SUCCESS)
    meta = app.backend._get_result_meta(result=1, state=states.SUCCESS, traceback=None, request=None)
    assert (meta["status"], meta["result"]) == (states.SUCCESS, 1)


def test_results_and_backends_cache_a_final_state(app: Celery) -> None:
    parent, meta = app.AsyncResult("parent"), {"status": states.SUCCESS, "result": 1}
    result = app.AsyncResult("child", parent=parent)
    assert (list(result._parents()), result._cache) == ([parent], None)
    result._maybe_set_cache(meta)
    assert (result._cache, result.result) == (meta, 1)
    app.backend._cache = {"cached": meta}
    assert app.backend.get_task_meta("cached") == meta


def test_a_wait_checks_the_parents_in_one_method(app: Celery) -> None:
    app.backend.mark_as_failure("failed parent", KeyError())
    with pytest.raises(KeyError):
        app.AsyncResult("child", parent=app.AsyncResult("failed parent"))._maybe_reraise_parent_error()
    assert "_maybe_reraise_parent_error" in app.AsyncResult.get.__code__.co_names


def test_the_stack_shows_whose_callback_a_result_gets(app: Celery) -> None:
    seen, result = [], app.AsyncResult("awaited")
    app.backend.add_pending_result = lambda *_, **__: seen.append(sender_internals.callback_owner())
    app.backend.mark_as_done(result.id, 1)
    result.then(id)
    app.GroupResult("group", [result])
    result.get()
    assert seen == ["program", "group", None]


def test_the_automatic_start_is_recognized(app: Celery) -> None:
    (task := app.tasks["idle"]).track_started = True
    with mock.patch.object(app.backend, "store_result") as store:
        trace.build_tracer(task.name, task, app=app)("started", (), {}, {})
    stored = [sender_internals.is_automatic_start(call.args[2], call.args[1]) for call in store.call_args_list]
    assert stored == [True, False]


def test_applications_and_transports_are_registered(app: Celery) -> None:
    assert app in _state._get_active_apps()
    assert callable(_state.connect_on_app_finalize)
    assert transport.TRANSPORT_ALIASES["raftsched"] == "raftsched.celery:Transport"


@pytest.mark.parametrize(("handle", "is_unconfirmed"), [("handle_cast", True), ("handle_call", False)])
def test_the_stack_shows_whether_a_revoke_awaits_a_reply(app: Celery, handle: str, is_unconfirmed: bool) -> None:
    """The stack has the function `_revoke`."""
    seen = []
    app.backend.mark_as_revoked = lambda *_, **__: seen.append(sender_internals.is_unconfirmed_revoke())
    mailbox = pidbox.Mailbox("test", clock=app.clock)
    node = mailbox.Node("worker", state=SimpleNamespace(app=app), handlers=control.Panel.data)
    with mock.patch.object(state, "revoked", set()):
        getattr(node, handle)("revoke", {"task_id": "revoked"})
    assert seen == [is_unconfirmed]


def test_the_stack_shows_the_beat_that_calls(app: Celery) -> None:
    class Scheduler(beat.Scheduler):
        def tick(self, *_args: Any, **_options: Any) -> float:
            seen.append(sender_internals.calling_beat())
            service.stop()
            return 0

    seen, service = [], beat.Service(app, scheduler_cls=Scheduler)
    assert not service._is_shutdown.is_set()
    service.start()
    assert seen == [(service, True)]
    assert service._is_shutdown.is_set()
    # The banner has the beat's first connection.
    assert "self.banner(service)" in inspect.getsource(Beat.start_scheduler)


def test_a_scheduler_can_be_saved_and_sorted_again(app: Celery) -> None:
    scheduler = beat.Scheduler(app)
    with mock.patch.object(scheduler, "sync") as sync:
        scheduler._do_sync()
    assert sync.called
    scheduler.tick()
    assert scheduler._heap is not None
    scheduler._heap = None
    scheduler.tick()
    assert scheduler._heap is not None
