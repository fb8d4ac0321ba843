"""Each public method and setting of Celery's Redis backend works, or is refused or warned of by name."""

import inspect
import re
import textwrap
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from celery import Celery, states
from celery.app.defaults import NAMESPACES
from celery.backends.base import KeyValueStoreBackend
from celery.backends.redis import RedisBackend

from raftsched.celery import Backend
from raftsched.celery.broker import Broker
from raftsched.client import KeyWrite
from tests.unit.celery.support import app as app
from tests.unit.celery.support import application
from tests.unit.client.conftest import node as node
from tests.unit.client.programs import program
from tests.waiting import DEADLINE_S, until

# Redis's connection and subscriptions. Each raises AttributeError.
ABSENT = {
    *("ConnectionPool", "ResultConsumer", "client", "connection_class_ssl", "max_connections", "redis"),
    *("ensure", "on_connection_error", "add_pending_results", "on_result_fulfilled"),
}


def test_no_method_that_redis_implements_is_left_to_the_base_class(app: Celery) -> None:
    def implementation(backend: type, name: str) -> object:
        return inspect.getattr_static(backend, name, None)

    public = [name for name in dir(RedisBackend) if not name.startswith("_")]
    own = {name for name in public if implementation(RedisBackend, name) != implementation(KeyValueStoreBackend, name)}
    assert {name for name in public if not hasattr(app.backend, name)} == ABSENT
    inherited = {name for name in own - ABSENT if name not in vars(Backend)}
    # Redis's `forget` only adds an unsubscribe, and its `retry_policy` an option of which the next test warns.
    assert inherited == {"forget", "retry_policy", "incr"}
    with pytest.raises(NotImplementedError, match="incr"):
        app.backend.incr("counter")


def test_each_setting_of_the_connection_to_redis_is_named(caplog: pytest.LogCaptureFixture) -> None:
    source = inspect.getsource(inspect.getmodule(RedisBackend))
    settings = {*re.findall(r"'(redis_\w+)'", source), *(f"redis_{name}" for name in NAMESPACES["redis"])}
    settings.discard("redis___old__")
    options = {*re.findall(r"_transport_options(?:\.get\(|\[)['\"](\w+)", source)} - {"result_chord_ordered"}
    assert "redis_host" in settings
    assert "retry_policy" in options
    given = dict.fromkeys(settings, 1) | {"result_backend_transport_options": dict.fromkeys(options, 1)}
    harmless = {"result_backend_transport_options": {"global_keyprefix": "shop", "result_chord_ordered": True}}
    for conf, names in (harmless, set()), (given, settings | options):
        with application(result_backend="raftsched://a:1", **conf) as app:
            app.backend.as_uri()
        assert {*re.findall(r"redis_\w+|(?<=\[')\w+", caplog.text)} == names


@pytest.mark.parametrize(
    ("of_broker", "names"),
    [("", ["max_connections", "socket_timeout"]), ("?max_connections=5", ["socket_timeout"])],
)
def test_options_in_the_backends_url_are_named_unless_the_broker_has_them_too(
    caplog: pytest.LogCaptureFixture, of_broker: str, names: list[str]
) -> None:
    url = "raftsched://a:1?namespace=shop&socket_timeout=3&max_connections=5"
    with application(result_backend=url, broker_url=f"raftsched://a:1{of_broker}") as app:
        app.backend.as_uri()
    assert re.findall(r"result_backend\['(\w+)", caplog.text) == names


@pytest.mark.parametrize(("given", "keep_s"), [("0", float("inf")), ("90", 90), (timedelta(minutes=2), 120)], ids=str)
@pytest.mark.parametrize("setting", ["result_expires", "result_failure_expires", "result_chord_expires"])
def test_each_expiry_reaches_the_cluster(app: Celery, setting: str, given: object, keep_s: float) -> None:
    app.conf[setting] = given
    with mock.patch.object(Broker, "write_keys", return_value=[None]) as write:
        if setting == "result_chord_expires":
            app.backend.set_chord_size("g", 1)
        else:
            app.backend.mark_as_failure("t", KeyError())
    assert [one.keep for one in write.call_args.args[0]] == [keep_s]


def test_set_replaces_a_success(app: Celery, caplog: pytest.LogCaptureFixture) -> None:
    backend, key = app.backend, app.backend.get_key_for_task("t")
    backend.mark_as_done("t", "secret")
    backend.set(key, backend.encode({"status": states.SUCCESS, "result": "redacted"}), max_retries=1)
    assert backend.get_result("t") == "redacted"
    assert "ignores max_retries" in caplog.text
    with mock.patch.object(Broker, "write_keys") as write:
        backend.set(key, "", expires=7)
    assert write.call_args.args[0][-1].keep == 7


@pytest.mark.parametrize("size", [1, 500_000])
def test_expire_sets_the_lifetime_of_one_result(app: Celery, size: int) -> None:
    backend, key = app.backend, app.backend.get_key_for_task("t")
    assert not backend.expire(key, 60)
    backend.mark_as_done("t", "x" * size)
    with mock.patch.object(Broker, "write_keys", autospec=True, side_effect=Broker.write_keys) as write:
        assert backend.expire(key, timedelta(days=7))
    *parts, put = (call.args[1][0].keep for call in write.call_args_list)
    assert (put, [keep > put for keep in parts]) == (7 * 86_400, [True] * (size > 1))
    backend.mark_as_failure("t", KeyError("late"))
    assert backend.get_result("t") == "x" * size
    assert backend.expire(key, 1 if size == 1 else 0)
    until(lambda: backend.get_state("t") == states.PENDING)


def test_any_wait_calls_the_callbacks_of_other_results(app: Celery) -> None:
    called: list[Any] = []
    for task_id in ("finished", "unfinished"):
        app.AsyncResult(task_id).then(lambda result: called.append(result.result))
    app.backend.mark_as_done("finished", 1)
    app.backend.mark_as_done("awaited", 2)
    assert (app.AsyncResult("awaited").get(DEADLINE_S), called) == (2, [1])


@pytest.mark.suite("long")
async def test_a_greenlet_calls_the_callbacks(tmp_path: Path, node: str) -> None:
    source = """
        from gevent import monkey; monkey.patch_all()
        import celery, queue
        app, called = celery.Celery(backend="raftsched://?namespace=greenlet&send_timeout=60"), queue.Queue()
        app.AsyncResult("alone").then(lambda result: called.put(result.result))
        group = app.GroupResult("group", [app.AsyncResult("member")])
        group.then(lambda result: called.put(result.id))
        for task_id in ("alone", "member"):
            app.backend.mark_as_done(task_id, 4)
            print(called.get())
    """
    async with program(tmp_path, [node], textwrap.dedent(source)) as script:
        assert (await script.exit_code(), script.err, script.out.split()) == (0, "", ["4", "group"])


def test_on_message_gets_the_states_of_a_chords_members(app: Celery) -> None:
    seen = []

    def on_message(meta: dict[str, Any]) -> None:
        seen.append(meta["result"])
        app.backend.mark_as_done("callback", "sum")

    app.backend.store_result("member", "half", "PROGRESS")
    result = app.AsyncResult("callback", parent=app.GroupResult("g", [app.AsyncResult("member")]))
    assert (result.get(DEADLINE_S, on_message=on_message), seen) == ("sum", ["half", "sum"])


def test_a_group_of_a_thousand_is_read_in_a_few_calls(app: Celery) -> None:
    backend, ids = app.backend, [f"t{number}" for number in range(1_000)]
    success = b"=" + backend.encode({"status": states.SUCCESS, "result": 1}).encode()

    def group(members: list[str]) -> Any:
        return app.GroupResult("g", [*map(app.AsyncResult, members)])

    backend.store.write([KeyWrite.put(backend._key_of(one), success) for one in ids[:-1]])
    wanted = {"completed_count": 999, "ready": False, "waiting": True, "successful": False, "failed": False}
    with mock.patch.object(Broker, "_call", autospec=True, side_effect=Broker._call) as calls:
        for method, value in (wanted | {"maybe_throw": None}).items():
            assert (getattr(group(ids), method)(), calls.call_count) == (value, 3)
            calls.reset_mock()
        backend.mark_as_done(ids[-1], 1)
        assert app.AsyncResult(ids[-1], parent=group(ids[:-1])).get(DEADLINE_S) == 1
        assert calls.call_count == 1 + 3
    with mock.patch.object(Broker, "wait_for_keys", autospec=True, side_effect=Broker.wait_for_keys) as calls:
        assert (group(ids).join(DEADLINE_S), calls.call_count) == ([1] * 1_000, 1)
