"""Cluster alarms: which node is responsible for each, the delays before raising and resolving, and the settings."""

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.cli.node.settings import SettingsError, node_config, read_settings_file
from raftsched.dispatch.cluster_view import ClusterView, DiskView, PeerView
from raftsched.internal.v1 import alerting_pb2, command_pb2
from raftsched.model.alerts import kind_name
from raftsched.node.alerts.alarm_watch import MAX_STALLED_QUEUES, AlarmWatch
from raftsched.node.alerts.settings import AlertSettings, SmtpSettings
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


def test_a_follower_is_responsible_for_its_disk_alarm_until_it_is_removed(node: Node) -> None:
    assert watch_for(node, replace(LEADER, node_id=3, full_disk=DiskView(1, 2)), 1) == ["1 DISK_FULL 3"]
    assert watch_for(node, LEADER, 10) == ["1 DISK_FULL 3"]
    assert watch_for(node, replace(LEADER, peers=PEERS[:2]), 10) == []


def test_stalled_queues_are_bounded_and_a_paused_one_is_not_stalled(node: Node) -> None:
    node.batch(*[create_command(queue=f"q{number}") for number in range(MAX_STALLED_QUEUES + 20)])
    node.fire()
    assert watch_for(node, LEADER, 298) == []
    first, *others = watch_for(node, LEADER, 4)
    assert len(others) == MAX_STALLED_QUEUES - 1
    node.do(command_pb2.PauseQueue(queue=first.split()[-1]))
    assert watch_for(node, LEADER, 10) == others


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
