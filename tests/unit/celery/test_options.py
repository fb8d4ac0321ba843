"""Settings are read as people write them, and those that cannot be honoured are refused by name."""

import re
import tomllib
from typing import Any

import pytest
from celery import Celery
from hypothesis import given
from hypothesis import strategies as st
from kombu import Connection, Exchange, Queue
from kombu.common import Broadcast

from raftsched.celery import refusals
from raftsched.celery.options import Options, handler_of, read_options
from raftsched.client import InvalidField, NodeTooOld
from raftsched.model import levels
from tests.cluster.processes import ROOT

URL = "raftsched://a:7100/b:7100"


@pytest.mark.parametrize("url", [URL, f"{URL}/", f" {URL}\r\n", "raftsched://a:7100//b:7100//"])
def test_the_url_lists_the_nodes(url: str) -> None:
    assert read_options(url, {}, False).addresses == ("a:7100", "b:7100")


@pytest.mark.parametrize("url", [f"{URL}/0", f"{URL}/shop/", "raftsched:///0?beat=false"])
def test_a_database_number_or_virtual_host_is_pointed_to_the_namespace(url: str) -> None:
    with pytest.raises(InvalidField, match=r"add \?namespace=NAME"):
        read_options(url, {}, False)


def test_a_url_without_nodes_takes_those_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTSCHED_NODES", "[::1]:7100")
    assert read_options("raftsched://", {}, False).addresses == ("[::1]:7100",)


def test_options_that_tuned_the_former_broker_may_stay() -> None:
    former = {"unacked_key": "unacked", "socket_timeout": 5, "max_retries": 3, "confirm_publish": True}
    assert read_options(URL, former, False) == Options(("a:7100", "b:7100"))


@pytest.mark.parametrize(
    ("given", "grace_s"),
    [(None, 3_600), (18_000, 18_000), ("90", 90), (0, 1), (float("inf"), 604_800)],
)
def test_the_visibility_timeout_is_clamped(given: object, grace_s: int) -> None:
    assert read_options(URL, {"visibility_timeout": given}, False).visibility_timeout == grace_s


@pytest.mark.parametrize("given", ["long", [], float("nan")])
def test_a_visibility_timeout_that_is_no_number_is_refused(given: object) -> None:
    with pytest.raises(InvalidField, match=r"visibility_timeout.*must be a number of seconds"):
        read_options(URL, {"visibility_timeout": given}, False)


def test_unknown_options_and_an_empty_prefix_are_ignored() -> None:
    former = {"global_keyprefix": "", "predefined_queues": {}, "is_secure": True, "read_timeout": 1}
    assert read_options(URL, former, False) == Options(("a:7100", "b:7100"))


@pytest.mark.parametrize("slash", ["", "/"])
def test_the_query_has_options_and_takes_precedence(slash: str) -> None:
    url = f"{URL}{slash}?namespace=shop&send_timeout=2.5&shared_rate_limits=True"
    expected = Options(("a:7100", "b:7100"), "shop", "secret", send_timeout=2.5, shared_rate_limits=True)
    assert read_options(url, {"namespace": "other", "token": "secret"}, False) == expected


def test_kombu_gets_its_own_options_from_the_query() -> None:
    connection = Connection(f"{URL}?max_retries=2", transport="raftsched.celery:Transport")
    assert connection.clone().transport_options == {"max_retries": 2}


def test_a_key_prefix_is_the_namespace_unless_one_is_set() -> None:
    prefixes = ["", "default", "shop", "shop:", "shop_", "Shop", "{shop}", "x" * 70]
    namespaces = [read_options(URL, {"global_keyprefix": prefix}, False).namespace for prefix in prefixes]
    assert len(set(namespaces)) == len(prefixes)
    assert "shop" in namespaces
    assert all(re.fullmatch(r"[a-z0-9-]{1,63}", namespace) for namespace in namespaces)
    assert read_options(f"{URL}?namespace=eu", {"global_keyprefix": "shop"}, False).namespace == "eu"


@pytest.mark.parametrize("prefix", ["", "ssl_"])
def test_the_tls_files_may_have_the_names_for_rabbitmq_or_redis(prefix: str) -> None:
    files = {f"{prefix}keyfile": "k", f"{prefix}ca_certs": "a", f"{prefix}certfile": "c", f"{prefix}cert_reqs": 2}
    assert read_options(URL, {}, files).tls_files == ("a", "c", "k")


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"broker_url": "redis://:hunter2@a:6379/0"}, "broker_url"),
        ({"broker_url": "raftsched://:hunter2@a:7100"}, "broker_url"),
        ({"broker_url": "raftsched://a:7100,b:7100"}, "broker_url"),
        ({"broker_url": "raftsched://a:7100;raftsched://b:7100"}, "broker_url"),
        ({"broker_url": "raftsched://a:7100/0"}, "broker_url"),
        ({"broker_url": "raftsched://a"}, "broker_url"),
        ({"broker_url": f"{URL}?token=hunter2"}, "broker_url"),
        ({"broker_url": f"{URL}?ssl_cert_reqs=required"}, "broker_url['ssl_cert_reqs']"),
        ({"broker_url": f"{URL}?namespace=a&namespace=b"}, "broker_url['namespace']"),
        ({"broker_url": f"{URL}?namespace="}, "broker_url['namespace']"),
        ({"broker_url": f"{URL}?send_timeout=nan"}, "broker_url['send_timeout']"),
        ({"broker_url": f"{URL}?shared_rate_limits=maybe"}, "broker_url['shared_rate_limits']"),
        ({"broker_url": f"{URL}?max_retries=many"}, "broker_url['max_retries']"),
        ({"broker_use_ssl": True}, "broker_use_ssl"),
        ({"broker_use_ssl": {"ca_certs": "a", "certfile": "c"}}, "broker_use_ssl"),
        *(
            ({"broker_transport_options": {name: value}}, f"broker_transport_options[{name!r}]")
            for name, value in (
                ("priority_steps", [3, 0]),
                ("priority_steps", "0,high"),
                ("priority_order", "ascending"),
                ("queue_order_strategy", "random"),
                ("keep_for", 0.5),
                ("namspace", "shop"),
                ("namespace", "Shop"),
                ("send_timeout", "soon"),
                ("send_timeout", 0),
            )
        ),
        ({"result_backend": "celery.backends.rpc:RPCBackend"}, "result_backend"),
        ({"result_backend": "amqp://"}, "result_backend"),
        ({"event_queue_durable": True}, "event_queue_durable"),
        ({"task_queues": [Broadcast("all")]}, "task_queues['all']"),
        ({"task_queues": [Queue("mail", Exchange("mail", type="headers"))]}, "task_queues['mail']"),
        ({"task_queues": [Queue("mail", message_ttl=5)]}, "task_queues['mail']"),
        ({"task_queues": [Queue("mail", queue_arguments={"x-dead-letter-exchange": "x"})]}, "task_queues['mail']"),
    ],
    ids=str,
)
def test_a_setting_is_refused_before_any_call(settings: dict[str, Any], field: str) -> None:
    with Celery(set_as_current=False) as app:
        app.conf.update({"broker_url": URL, "broker_transport": "raftsched.celery:Transport", **settings})
        with pytest.raises(InvalidField) as raised:
            app.connection_for_write().connect()
        # An application is only collected later, and must not concern the other cases until then.
        app.conf.broker_url = None
    assert raised.value.field == field
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("version", ["5.4.0", "5.8.0a1", "6.0.0"])
def test_an_untested_release_of_celery_is_refused(version: str) -> None:
    with pytest.raises(InvalidField, match=f"celery: {version} is not supported"):
        refusals.check_release(version)


def test_an_earlier_cluster_is_refused() -> None:
    with pytest.raises(NodeTooOld, match=r"broker_transport: needs raftsched 1\.0\.0 or later"):
        refusals.check_level(levels.LOWEST - 1)
    refusals.check_level(levels.LOWEST)


@pytest.mark.parametrize("project", [ROOT, ROOT / "clients" / "python"])
def test_the_extra_installs_the_supported_releases(project: Any) -> None:
    extras = tomllib.loads((project / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    major, minor = refusals.SUPPORTED_RELEASES[-1].split(".")
    assert extras["celery"] == [f"celery>={refusals.SUPPORTED_RELEASES[0]},<{major}.{int(minor) + 1}"]


@given(st.lists(st.text(max_size=300) | st.text("aA:_", max_size=3), min_size=2, max_size=2, unique=True))
def test_any_names_become_distinct_valid_names(names: list[str]) -> None:
    queues, handlers = {Options(()).queue(name) for name in names}, {handler_of(name) for name in names}
    assert len(queues) == len(handlers) == 2
    assert all(re.fullmatch(r"[a-z0-9._-]{1,63}", queue) for queue in queues)
    assert all(re.fullmatch(r"[A-Za-z0-9_.:/-]{1,200}", handler) for handler in handlers)


def test_valid_names_stay() -> None:
    assert (Options(()).queue("mail.high"), handler_of("shop.tasks.Send")) == ("mail.high", "shop.tasks.Send")
