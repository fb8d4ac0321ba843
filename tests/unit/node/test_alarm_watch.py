"""Cluster alarms: which node is responsible for each, the delays before raising and resolving, and the settings."""

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.cli.node.settings import SettingsError, node_config, read_settings_file
from raftsched.dispatch.cluster_view import ClusterView, DiskView, PeerView
from raftsched.internal.v1 import alerting_pb2, command_pb2, grants_pb2
from raftsched.internal.v1.report_pb2 import BudgetStatus, DiskOutlook
from raftsched.model.alerts import kind_name
from raftsched.node.alerts.alarm_watch import MAX_EXPIRING_GRANTS, MAX_STALLED_QUEUES, AlarmWatch
from raftsched.node.alerts.settings import AlertSettings, SmtpSettings
from raftsched.node.reports import PeerNotes
from raftsched.pki.pem import UnusableFile
from raftsched.v1 import cluster_pb2, limit_pb2
from raftsched.v1.access_pb2 import Grant
from tests.unit.state.support.machines import Node, create_command

PEERS = tuple(PeerView(number, f"n{number}:1", True, 0) for number in (1, 2, 3))
LEADER = ClusterView(1, 1, True, 1, 0, 0, 0, "", 0, PEERS, 1, "test", "0")


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield node


def watch_for(node: Node, view: ClusterView, seconds: int) -> list[str]:
    """Runs a new term's watch on `view` for `seconds`, and returns the open alarms."""
    watch = AlarmWatch(node.machine, AlertSettings(), tuple)
    for passed_s in (0, seconds):
        node.advance(passed_s * 1000)
        report = alerting_pb2.ReportAlerts(seen_index=node.machine.applied_index, seen_term=1)
        watch.check(view, report, takes_work=True, now_ms=node.now_ms, now_s=passed_s)
        node.do(report)
    return [f"{one.id} {kind_name(one.kind)} {one.node or one.queue}" for one in node.machine.alerts.alarms.values()]


def test_a_node_that_stays_away_raises_one_alarm_under_any_leader(node: Node) -> None:
    away = replace(LEADER, peers=(*PEERS[:2], replace(PEERS[2], connected=False)))
    assert watch_for(node, away, 59) == []
    assert watch_for(node, away, 60) == ["1 NODE_DOWN 3"]
    assert watch_for(node, replace(away, node_id=2, leader_id=2), 10) == ["1 NODE_DOWN 3"]
    assert watch_for(node, LEADER, 1) == ["1 NODE_DOWN 3"]
    assert watch_for(node, LEADER, 10) == []


@pytest.mark.parametrize("connected", [False, True])
def test_a_corrupt_node_raises_an_alarm_at_once(node: Node, connected: bool) -> None:
    corrupt = replace(PEERS[2], connected=connected, health=cluster_pb2.NODE_HEALTH_DIVERGED)
    assert watch_for(node, replace(LEADER, peers=(*PEERS[:2], corrupt)), 0) == ["1 NODE_DOWN 3"]


def test_each_open_circuit_breaker_has_an_alarm_until_a_probe_succeeds(node: Node) -> None:
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="*", circuit_breaker=True))
    session = node.open_session()
    for handler in "ab":
        leased = node.run(session, 26, handler=handler)
        node.fail(leased.token, leased.executions)
    assert watch_for(node, LEADER, 1) == ["1 CIRCUIT_OPEN ", "2 CIRCUIT_OPEN "]
    node.advance(60_000)
    node.fire()
    probes = node.lease(session)
    node.ack(probes.token, probes.executions)
    assert watch_for(node, LEADER, 10) == []


def test_a_follower_is_responsible_for_its_disk_alarm_until_it_is_removed(node: Node) -> None:
    assert watch_for(node, replace(LEADER, node_id=3, full_disk=DiskView(1, 2)), 1) == ["1 DISK_FULL 3"]
    assert watch_for(node, LEADER, 10) == ["1 DISK_FULL 3"]
    assert watch_for(node, replace(LEADER, peers=PEERS[:2]), 10) == []


def test_lasting_storage_problems_raise_alarms_that_outlive_a_change_of_leader(node: Node) -> None:
    peers = tuple(replace(peer, disk=DiskOutlook(is_urgent=True)) for peer in PEERS)
    filling = replace(LEADER, peers=peers, budget=BudgetStatus(is_unmet=True))
    assert watch_for(node, filling, 299) == []
    assert watch_for(node, filling, 300) == ["1 DISK_FILLING ", "2 SIZE_BUDGET "]
    assert len(watch_for(node, replace(LEADER, node_id=2, leader_id=2), 59)) == 2
    assert watch_for(node, LEADER, 60) == []


def test_one_small_disk_raises_an_alarm_and_does_not_lower_the_budget(node: Node) -> None:
    notes, sizes = PeerNotes(1, "", 0.0), []
    for number, gibibytes in ((3, 1), (1, 10), (2, 10)):
        notes.disks[number] = DiskOutlook(disk_bytes=gibibytes << 30)
        sizes.append(notes.median_disk_bytes([1, 2, 3]) >> 30)
    assert sizes == [0, 10, 10]
    peers = tuple(replace(peer, disk=notes.disks[peer.node_id]) for peer in PEERS)
    view = replace(LEADER, peers=peers, budget=BudgetStatus(budget_bytes=5 << 30))
    assert watch_for(node, view, 1) == ["1 SIZE_BUDGET 3"]


def test_a_file_that_stays_unusable_raises_an_alarm_that_names_it(node: Node) -> None:
    problems = [UnusableFile(Path("node.pem"), "expired", "node.pem has expired")]
    watch = AlarmWatch(node.machine, AlertSettings(), tuple, lambda: problems)
    for now_s, expected in ((0, []), (5, ["Node 1 cannot use its credentials: node.pem has expired."])):
        report = alerting_pb2.ReportAlerts(seen_index=node.machine.applied_index, seen_term=1)
        watch.check(LEADER, report, takes_work=True, now_ms=node.now_ms, now_s=now_s)
        assert [alarm.message for alarm in report.raised] == expected
        node.do(report)
    assert watch_for(node, replace(LEADER, node_id=2, leader_id=2), 10) == ["1 CREDENTIAL_UNUSABLE 1"]
    assert watch_for(node, LEADER, 10) == []


def test_a_dead_host_has_one_alarm_under_any_leader_until_it_returns(node: Node) -> None:
    node.create(every_ms=86_400_000, handler="shell.run", queue="db1", names=["db1/dump"], start_deadline_ms=60_000)
    node.fire()
    node.advance(60_000)
    node.tick()
    assert watch_for(node, LEADER, 299) == []
    assert watch_for(node, LEADER, 300) == ["1 QUEUE_STALLED db1"]
    assert watch_for(node, replace(LEADER, node_id=2, leader_id=2), 10) == ["1 QUEUE_STALLED db1"]
    node.open_session("db1", ttl_ms=60_000)
    assert watch_for(node, LEADER, 10) == []


def test_stalled_queues_are_bounded_and_a_paused_one_is_not_stalled(node: Node) -> None:
    node.batch(*[create_command(queue=f"q{number}") for number in range(MAX_STALLED_QUEUES + 20)])
    node.fire()
    assert watch_for(node, LEADER, 298) == []
    first, *others = watch_for(node, LEADER, 4)
    assert len(others) == MAX_STALLED_QUEUES - 1
    node.do(command_pb2.PauseQueue(queue=first.split()[-1]))
    assert watch_for(node, LEADER, 10) == others


@pytest.mark.parametrize(
    ("life_s", "notice_s"), [(7_200, 3_600), (9 * 86_400, 3 * 86_400), (365 * 86_400, 30 * 86_400)]
)
def test_a_token_is_announced_from_its_notice_period_until_its_rotation(node: Node, life_s: int, notice_s: int) -> None:
    def rotate(token: bytes) -> None:
        grant = Grant(name="fleet", kind="GRANT_KIND_TOKEN", role="ROLE_WORKER")
        grant.expire_time.FromMilliseconds(node.now_ms + life_s * 1000)
        node.do(grants_pb2.PutGrant(grant=grant, token_sha256=token * 32, replace=True, overlap_ms=60_000))

    rotate(b"a")
    assert watch_for(node, LEADER, life_s - notice_s - 1) == []
    assert watch_for(node, LEADER, 2) == ["1 GRANT_EXPIRING "]
    assert [alarm.grant for alarm in node.machine.alerts.alarms.values()] == ["fleet"]
    rotate(b"b")
    assert watch_for(node, LEADER, 10) == []


@pytest.mark.parametrize("short_life_s", [1, 600])
def test_many_short_lived_tokens_do_not_hide_the_end_of_another(node: Node, short_life_s: int) -> None:
    def put(name: str, life_s: int) -> grants_pb2.PutGrant:
        grant = Grant(name=name, kind="GRANT_KIND_TOKEN", role="ROLE_WORKER")
        grant.expire_time.FromMilliseconds(node.now_ms + life_s * 1000)
        return grants_pb2.PutGrant(grant=grant, token_sha256=name.encode().ljust(32))

    node.batch(put("fleet", 3_000), *(put(f"ci{number}", short_life_s) for number in range(MAX_EXPIRING_GRANTS)))
    assert len(watch_for(node, LEADER, 10)) == MAX_EXPIRING_GRANTS
    assert "fleet" in [alarm.grant for alarm in node.machine.alerts.alarms.values()]


def settings_of(directory: Path, text: str) -> AlertSettings:
    (directory / "node.toml").write_text(f'node_id = 1\ndata_dir = "d"\nlisten = "127.0.0.1:7100"\n{text}')
    return node_config(read_settings_file(directory / "node.toml")).alerts


def test_the_documented_settings_are_read(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs" / "alerts.md").read_text()
    (tmp_path / "company-ca.pem").touch()
    (tmp_path / "smtp-password").write_text("sesame\n")
    (secrets := tmp_path / "webhook-secrets").mkdir()
    settings = settings_of(tmp_path, re.findall(r"```toml\n(.*?)```", page, re.DOTALL)[-1])
    smtp = SmtpSettings("mail.example.com:587", "raftsched@example.com", "starttls", "raftsched", "sesame")
    emails = ("ann@example.org", "@example.com")
    ca_file, proxy = tmp_path / "company-ca.pem", "http://proxy.example.com:3128"
    assert settings == AlertSettings(
        ("https://example.com/hooks",), emails, smtp, ca_file, proxy=proxy, secrets_dir=secrets
    )
    assert "sesame" not in repr(settings)


@pytest.mark.parametrize(
    "line",
    [
        'allow_webhooks = ["hooks"]',
        'allow_emails = ["@example.test"]',
        'authority = "no.pem"',
        "smtp = {}",
        "x = 1",
    ],
)
def test_a_wrong_setting_is_named(tmp_path: Path, line: str) -> None:
    with pytest.raises(SettingsError, match=rf"[.']{line.split(maxsplit=1)[0]}"):
        settings_of(tmp_path, f"[alerts]\n{line}")
