"""The values of a scrape, over a real state machine. tests/cluster/test_prometheus.py scrapes real nodes."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from raftsched.api.metrics.calls import CallMeters
from raftsched.api.metrics.scrape import NEW_MS, Scrape, Scrapers
from raftsched.dispatch.cluster_view import ClusterView
from raftsched.internal.v1 import command_pb2
from raftsched.model import sleeps
from raftsched.model.meters import DISK_BOUNDS_S, IDLE_MS, Meter, Reader, Series
from raftsched.node.credentials.expiry import CertificateExpiry
from raftsched.node.disk_watch import DiskReading
from raftsched.node.vitals import Vitals
from raftsched.v1 import cluster_pb2, execution_pb2, limit_pb2
from tests.cluster.processes import ROOT
from tests.unit.state.support.flows import Flow
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, create_command, minutely


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    yield node
    node.check()
    node.machine.close()


def text_of(
    node: Node,
    calls: CallMeters | None = None,
    health: int = cluster_pb2.NODE_HEALTH_SERVING,
    read: Reader = Meter.read,
) -> str:
    node.machine.commit()
    view = ClusterView(1, 1, True, 1, 1, 1, 1, "", node.now_ms, (), health, "test", "0")
    trips = dict.fromkeys(range(2, 8), 0.1)
    certificates = tuple(CertificateExpiry(use, ROOT, 0) for use in ("node", "authority", "http"))
    vitals = Vitals(view, node.now_ms, 1, 0, Series(DISK_BOUNDS_S), trips, DiskReading(3, 2, 1), False, 0, certificates)
    return generate_latest(Scrape(vitals, node.machine, node.store, calls or CallMeters(), read)).decode()


def values(node: Node, name: str, read: Reader = Meter.read) -> dict[str, float]:
    """Returns a metric's samples, keyed by their label values in the order of the label names."""
    return {
        " ".join(filter(None, sample.labels.values())): sample.value
        for family in text_string_to_metric_families(text_of(node, read=read))
        for sample in family.samples
        if sample.name == f"raftsched_{name}"
    }


def create_watched(node: Node, **settings: object) -> int:
    command = create_command(1, **settings)
    command.jobs[0].labels["raftsched/metrics"] = "true"
    return node.do(command).job_ids[0]


def test_attempts_are_counted_once_with_their_delays_and_lengths(node: Node) -> None:
    session = node.open_session()
    node.create(5, handler="mail")
    node.advance(2_000)
    node.fire()
    released = node.lease(session)
    node.release(released.token, released.executions)
    leased = node.lease(session)
    first, second, retried, dead, _lost = leased.executions
    node.advance(3_000)
    for _ in range(2):
        node.ack(leased.token, [first, second], node.now_ms - 500, node.now_ms)
    node.ack(released.token, [retried, 999])
    node.fail(leased.token, [retried])
    node.fail(leased.token, [dead], permanent=True)
    assert values(node, "queue_ready") == {"default": 0}
    node.advance(MINUTE_MS)
    node.tick()
    assert values(node, "start_delay_seconds_sum") == {"default": 10}
    assert values(node, "executions_finished_total") == {"mail succeeded default": 2, "mail failed default": 2}
    assert values(node, "execution_duration_seconds_sum")["mail succeeded default"] == 1
    buckets = values(node, "execution_duration_seconds_bucket")
    assert [buckets[f"mail {bound} succeeded default"] for bound in ("0.1", "1.0", "+Inf")] == [0, 2, 2]
    assert values(node, "occurrences_total") == {"default succeeded": 2, "default dead_letter": 1}
    assert values(node, "leases_lost_total") == values(node, "dead_letters") == {"default": 1}
    assert values(node, "stale_results_total") == {"default": 1, "other": 1}
    node.advance(IDLE_MS)
    assert not values(node, "occurrences_total")


def test_the_awaited_run_does_not_advance_until_the_job_succeeds(node: Node) -> None:
    job = create_watched(node, ticks_ms=minutely(9))
    node.create(ticks_ms=minutely(9), queue="unwatched")

    def minutes(name: str) -> list[float]:
        return [(at_s * 1000 - START_MS) / MINUTE_MS for at_s in values(node, f"job_{name}_timestamp_seconds").values()]

    for _ in range(3):
        node.advance(MINUTE_MS)
        node.fire()
    assert (minutes("last_success"), minutes("awaited_run"), minutes("next_run")) == ([], [1], [4])
    assert values(node, "occurrences_total") == {"default skipped overlap": 4}
    assert values(node, "queue_oldest_ready_seconds")["default"] == 120
    leased = node.lease(node.open_session())
    node.ack(leased.token, leased.executions)
    node.do(command_pb2.PauseJob(job=job))
    assert (minutes("last_success"), minutes("awaited_run"), minutes("next_run")) == ([3], [4], [])
    assert values(node, "paused_jobs") == {"default": 1}
    node.do(command_pb2.DeleteJob(job=job))
    assert (minutes("awaited_run"), values(node, "paused_jobs")) == ([], {"default": 0})


@pytest.mark.suite("long")
def test_many_names_make_at_most_a_thousand_series_and_the_worst_queue_is_among_them(node: Node) -> None:
    calls = CallMeters()
    for name in (f"n{number}" for number in range(199, 99, -1)):
        own = {"namespace": name, "queue": name, "handler": name}
        node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=name, concurrency=9))
        node.do(command_pb2.TriggerJob(job=create_watched(node, ticks_ms=minutely(9, 60), **own)))
        node.do(command_pb2.PauseJob(job=node.create(ticks_ms=minutely(9, 60), **own)[0]))
        node.create(2, **own)
        node.fire()
        leased = node.lease(node.open_session(name, ttl_ms=1_000), 9, name)
        node.ack(leased.token, leased.executions[:1])
        node.fail(leased.token, leased.executions[1:2], permanent=True)
        node.advance(2_000)
        node.tick()
        node.ack(leased.token + 1, leased.executions[2:])
        with calls.timed(name):
            pass
    metrics = node.machine.job_metrics
    for reason in execution_pb2.SkipReason.keys():  # noqa: SIM118
        metrics.occurrences.of(("more", "skipped", reason), node.now_ms).add()
    for outcome in ("timed_out", "snoozed"):
        for meter in (metrics.finished, metrics.durations):
            meter.of(("more", "more", outcome), node.now_ms).add()
    # Paused queues add up to 30 series, and other mixes of outcomes up to 16.
    assert sum(not line.startswith("#") for line in text_of(node, calls).splitlines()) <= 1_000 - 46
    for name in ("queue_ready", "dead_letters", "paused_jobs", "leases_lost_total", "start_delay_seconds_count"):
        assert sum(values(node, name).values()) == (300 if "delay" in name else 100), name
    assert values(node, "queue_oldest_ready_seconds")["n199"] == 198


def test_a_node_without_a_quorum_omits_its_stale_state(node: Node) -> None:
    text = text_of(node, health=cluster_pb2.NODE_HEALTH_NO_QUORUM)
    assert "raftsched_has_leader" in text
    assert "raftsched_fire_behind_seconds" not in text


def test_the_manual_lists_exactly_the_metrics_and_the_rules_use_no_others(node: Node) -> None:
    names = set(re.findall(r"^# TYPE raftsched_(\w+)", text_of(node), re.MULTILINE))
    listed = re.findall(r"^\| `raftsched_(\w+)`", (ROOT / "docs/reference/metrics.md").read_text(), re.MULTILINE)
    assert set(listed) == names
    used = re.findall(r"raftsched_(\w+)", (ROOT / "cluster/monitoring/alerts.yml").read_text())
    assert {name.removesuffix("_bucket") for name in used} <= names


@pytest.mark.parametrize("by_lease", [False, True])
def test_a_missed_start_deadline_counts_once(node: Node, by_lease: bool) -> None:
    node.create(3, start_deadline_ms=1_000)
    node.fire()
    node.advance(1_000)
    if by_lease:
        assert not node.lease(node.open_session()).executions
    node.tick()
    assert values(node, "occurrences_total") == {"default skipped start_deadline": 3}


def test_a_one_off_that_fires_after_its_start_deadline_counts_once(node: Node) -> None:
    node.create(3, start_deadline_ms=1_000)
    node.advance(1_000)
    node.fire()
    assert values(node, "occurrences_total") == {"default skipped start_deadline": 3}


@pytest.mark.parametrize("name", ["occurrences_total", "executions_finished_total", "start_delay_seconds_count"])
def test_each_server_sees_a_new_series_rise_from_zero(node: Node, name: str) -> None:
    scrapers = Scrapers()

    def scraped(server: str) -> list[float]:
        return list(values(node, name, scrapers.of(server).read).values())

    assert scraped("early") == []
    leased = node.run(node.open_session(), 200)
    node.fail(leased.token, leased.executions, permanent=True)
    assert [scraped(server) for server in ("early", "fresh", "early", "fresh")] == [[0], [0], [200], [200]]
    node.advance(NEW_MS + 1)
    assert scraped("late") == [200]


@pytest.mark.parametrize("node", [4], indirect=True)
def test_the_default_limit_shows_its_busiest_tenant(node: Node) -> None:
    for name, concurrency in (("*", 3), ("own", 5)):
        node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name=name, concurrency=concurrency))
    assert values(node, "limit_in_use") == {"tenant *": 0, "tenant own": 0}
    session = node.open_session()
    for tenant, count in (("a", 1), ("b", 2), ("own", 4), ("", 6)):
        node.run(session, count, tenant=tenant)
    assert values(node, "limit_in_use") == {"tenant *": 2, "tenant own": 4}
    assert values(node, "limit_max") == {"tenant *": 3, "tenant own": 5}


def test_a_steps_failed_try_counts_once_as_a_failed_attempt(node: Node) -> None:
    flow = Flow(node, handler="pay")
    flow.step("reserve")
    assert not values(node, "executions_finished_total")
    node.do(flow.claim("charge"))
    node.do(flow.completion("charge", error={"message": "refused", "error_class": "OSError"}, is_retried=True))
    assert values(node, "executions_finished_total") == {"pay failed default": 1}
    flow.suspend(signal=f"{sleeps.SIGNAL}/charge", timeout_ms=MINUTE_MS)
    assert values(node, "executions_finished_total")["pay failed default"] == 1
