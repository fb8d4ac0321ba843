"""The result backend without a worker: its settings, its states, its waits and its chords, on a real node."""

import contextlib
import pickle
import threading
from typing import Any

import celery
import pytest
from celery import Celery, exceptions, states
from celery.app.task import Context
from celery.backends.rpc import RPCBackend
from celery.utils.collections import AttributeDict
from celery.worker import control
from celery.worker import state as worker_state

from raftsched.celery import Backend
from raftsched.celery.results.store import keep_of, name_of
from raftsched.client import InvalidField, KeyWrite, SyncClient, UnknownName
from tests.unit.celery.support import app as app
from tests.unit.celery.support import application
from tests.unit.client.conftest import node as node
from tests.waiting import DEADLINE_S, until

LARGE = "ü" * 1_000_000


def sent(app: Celery) -> list[bytes]:
    options = app.backend.store.broker.options
    with SyncClient(options.addresses, options.namespace) as client, contextlib.suppress(UnknownName):
        return [client.get(job.id).payload for job in client.list(linearizable=True)]
    return []


def member(app: Celery, task_id: str, index: int | None) -> Context:
    return Context(id=task_id, group="g", group_index=index, chord=app.signature("end", task_id="end"))


@pytest.mark.parametrize(
    ("settings", "wanted"),
    [
        ({"result_backend": "rpc://"}, (("a:1",), "shop", "secret", 9)),
        ({"result_backend": "raftsched://"}, (("a:1",), "shop", "secret", 9)),
        ({"result_backend": "raftsched://b:2/c:3?namespace=own"}, (("b:2", "c:3"), "own", "secret", 9)),
        (
            {"result_backend_transport_options": {"token": "own", "global_keyprefix": "x", "master_name": "m"}},
            (("a:1",), "shop", "own", 9),
        ),
        ({"broker_url": "redis://"}, (("a:1",), "default", None, None)),
    ],
    ids=str,
)
def test_the_backend_takes_what_it_lacks_from_the_broker(settings: dict[str, Any], wanted: object) -> None:
    broker = {"broker_url": "raftsched://a:1?namespace=shop&send_timeout=9", "result_backend": "raftsched://a:1"}
    with application(**broker | settings, broker_transport_options={"token": "secret"}) as app:
        options = app.backend.store.broker.options
        assert (options.addresses, options.namespace, options.token, options.send_timeout) == wanted
        assert b"secret" not in pickle.dumps(app.backend)
        assert pickle.loads(pickle.dumps(app.backend)).url == app.backend.url


def test_rpc_stays_what_it_was_with_another_broker() -> None:
    with application(broker_url="memory://", result_backend="rpc://") as app:
        assert type(app.backend) is RPCBackend


@pytest.mark.parametrize(
    ("url", "options", "field"),
    [
        ("raftsched://a:1,b:2", {}, "result_backend"),
        ("raftsched://a:1?namespace=Shop", {}, "result_backend['namespace']"),
        ("raftsched://a:1", {"namspace": "shop"}, "result_backend_transport_options['namspace']"),
    ],
)
def test_a_wrong_setting_is_named(url: str, options: dict[str, str], field: str) -> None:
    with application(result_backend=url, result_backend_transport_options=options) as app:
        with pytest.raises(InvalidField) as raised:
            app.backend.as_uri()
        assert raised.value.field == field


def test_any_expiry_and_any_name_is_valid() -> None:
    assert [keep_of(one) for one in (None, 0, "0", 1e12, 0.1, "60")] == [*[float("inf")] * 4, 1, 60]
    names = [name_of(one) for one in ("a", "a" * 300, "a" * 301, "\n", "ü", b"\xff")]
    assert len({*names}) == len(names)
    assert all(len(name) <= 200 and name.isascii() for name in names)


@pytest.mark.parametrize("settings", [{}, {"result_serializer": "pickle"}, {"result_compression": "gzip"}], ids=str)
def test_only_a_success_is_final_and_can_still_be_forgotten(app: Celery, settings: dict[str, str]) -> None:
    app.conf.update(settings)
    backend = app.backend
    assert isinstance(backend, Backend)
    backend.mark_as_failure("t", KeyError("k"))
    assert isinstance(backend.get_result("t"), KeyError)
    backend.mark_as_done("t", LARGE)
    backend.mark_as_failure("t", KeyError("late"))
    assert app.AsyncResult("t").get(timeout=0) == LARGE
    (stored,) = backend.store.read([name_of(backend.get_key_for_task("t"))]).values()
    app.AsyncResult("t").forget()
    assert backend.get_state("t") == states.PENDING
    assert backend.store.unpack(stored) is None or "result_compression" in settings


def test_large_progress_replaces_its_parts_but_not_those_of_a_success(app: Celery) -> None:
    backend, key = app.backend, name_of(app.backend.get_key_for_task("t"))
    backend.store_result("t", "a" * 500_000, "PROGRESS")
    first = backend.store.read([key])[key]
    for _ in range(2):
        backend.store_result("t", "b" * 500_000, "PROGRESS")
    assert backend.store.unpack(first) is None
    assert backend.get_result("t") == "b" * 500_000
    backend.mark_as_done("t", "c" * 500_000)
    backend.store_result("t", "d" * 500_000, "PROGRESS")
    assert backend.get_result("t") == "c" * 500_000


def test_a_join_gets_more_results_than_one_poll_covers(app: Celery) -> None:
    backend, ids = app.backend, [f"t{number}" for number in range(1_200)]
    app.GroupResult("g", [*map(app.AsyncResult, ids)]).save()
    group = app.GroupResult.restore("g", app=app)
    with pytest.raises(exceptions.TimeoutError):
        group.join_native(timeout=0)

    def finish(part: list[str]) -> None:
        metas = (backend.encode({"status": states.SUCCESS, "result": one}).encode() for one in part)
        keys = (name_of(backend.get_key_for_task(one)) for one in part)
        backend.store.write([KeyWrite.put(key, b"=" + meta) for key, meta in zip(keys, metas, strict=True)])

    finish(ids[-1:])
    results = group.iter_native(timeout=DEADLINE_S)
    assert next(results)[0] == ids[-1]
    (finishing := threading.Thread(target=finish, args=[ids[:-1]])).start()
    assert len([*results]) == len(ids) - 1
    finishing.join()
    assert group.get(timeout=0) == ids


def test_a_wait_ends_at_the_failure_of_a_parent(app: Celery) -> None:
    child = app.AsyncResult("child", parent=app.AsyncResult("parent"))
    app.backend.store_result("child", None, "WAITING")
    with pytest.raises(KeyError):
        child.get(DEADLINE_S, on_message=lambda _: app.backend.mark_as_failure("parent", KeyError()))


@pytest.mark.skipif(celery.VERSION < (5, 6), reason="the command stored no state")
def test_a_revoke_of_many_ids_makes_no_call_in_the_main_loop(app: Celery, monkeypatch: pytest.MonkeyPatch) -> None:
    backend, ids = app.backend, [f"t{number}" for number in range(300)]
    backend.mark_as_started("t0")
    backend.mark_as_failure("t1", KeyError())
    monkeypatch.setattr(worker_state, "revoked", set())
    with monkeypatch.context() as patched:
        # The thread has a broker of its own.
        patched.setattr(backend.store.broker, "_cluster", None)
        control.revoke(AttributeDict(app=app), ids)
    until(lambda: len([*backend.get_many(ids, max_iterations=1)]) == len(ids) - 1)
    assert [*map(backend.get_state, ids[:3])] == [states.STARTED, states.FAILURE, states.REVOKED]


def test_a_chord_counts_each_member_once_and_keeps_their_order(app: Celery) -> None:
    backend = app.backend
    backend.apply_chord(("g", []), app.signature("end"))
    backend.mark_as_done("c", "third", member(app, "c", None))
    backend.add_to_chord("g", app.AsyncResult("c"))
    backend.set_chord_size("g", 2)
    for value in ("second", "again"):
        backend.mark_as_done("b", value, member(app, "b", 1), store_result=False)
    assert not sent(app)
    for _ in range(2):
        backend.mark_as_done("a", "first", member(app, "a", 0))
    (payload,) = sent(app)
    assert b'[["first", "second", "third"]]' in payload


def test_the_size_can_complete_a_chord(app: Celery) -> None:
    app.backend.apply_chord(("g", []), app.signature("end"))
    app.backend.mark_as_done("a", 1, member(app, "a", 0))
    app.backend.set_chord_size("g", 1)
    assert len(sent(app)) == 1


def test_a_revoked_member_fails_its_chord(app: Celery) -> None:
    app.backend.set_chord_size("g", 1)
    app.backend.mark_as_revoked("a", "revoked", member(app, "a", 0))
    with pytest.raises(exceptions.ChordError, match="Dependency a raised TaskRevokedError"):
        app.AsyncResult("end").get(timeout=0)
    assert not sent(app)
