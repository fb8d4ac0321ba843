"""A model of a host's crontab, written from docs/crontabs.md, is compared with the state machine minute by minute.

The host comes and goes, and its commands take no time.
"""

import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import CloseSession, KeepNotes
from raftsched.model import levels
from raftsched.v1.worker_pb2 import Note
from tests.soak import seeds
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node

HOUR_MS = 60 * MINUTE_MS
PERIODS_MINUTES = (7, 25, 45, 60, 90, 200)
# How a command can end, and whether its line then has an alert for its standard error. None leaves that as it was.
HAS_ALERT_AFTER = {"clean": False, "standard error": True, "failure": None}


@dataclass
class Line:
    period_ms: int
    # The ticks since the host last took its work.
    missed_ms: list[int] = field(default_factory=list)
    has_alert: bool = False

    def take_runnable_ticks(self, now_ms: int) -> list[int]:
        """Returns the ticks of which exactly one must run now, unless there are none."""
        runnable, self.missed_ms = [tick_ms for tick_ms in self.missed_ms if now_ms - tick_ms < HOUR_MS], []
        return runnable


def run_commands(node: Node, session: int, lines: dict[int, Line], rng: random.Random) -> None:
    runnable = {job: line.take_runnable_ticks(node.now_ms) for job, line in lines.items()}
    leased = node.lease(session)
    assert sorted(leased.jobs) == [job for job in lines if runnable[job]], "another line runs"
    for execution, job in zip(leased.executions, leased.jobs, strict=True):
        assert node.execution(execution).scheduled_for_ms in runnable[job]
        if (end := rng.choice([*HAS_ALERT_AFTER])) == "failure":
            node.fail(leased.token, [execution], permanent=True)
            continue
        if end == "standard error":
            node.do(KeepNotes(notes=[Note(token=leased.token, execution_id=execution, warning="no database")]))
        node.ack(leased.token, [execution])
        lines[job].has_alert = bool(HAS_ALERT_AFTER[end])


def compare(node: Node, seed: int) -> None:
    rng, lines, session = random.Random(seed), {}, 0
    settings = {"handler": "shell.run", "start_deadline_ms": HOUR_MS, "labels": {"crontab.source": "root"}}
    for period_ms in (minutes * MINUTE_MS for minutes in PERIODS_MINUTES):
        (job,) = node.create(every_ms=period_ms, **settings)
        lines[job] = Line(period_ms)
    for _ in range(600):
        for line in lines.values():
            line.missed_ms += [node.now_ms] * ((node.now_ms - START_MS) % line.period_ms == 0)
        # A run may expire at the instant of a tick, and the node may handle either first.
        for step in rng.sample([node.tick, node.fire], 2):
            step()
        if session and rng.random() < 1 / 20:
            node.do(CloseSession(session=session))
            session = 0
        elif not session and rng.random() < 1 / 80:
            session = node.open_session(ttl_ms=24 * HOUR_MS)
        if session:
            run_commands(node, session, lines, rng)
        if rng.random() < 1 / 100:
            node.drop_memory()
        alerts = node.machine.alerts.open.values()
        assert sorted(alert.job_id for alert in alerts) == [job for job, line in lines.items() if line.has_alert]
        node.advance(MINUTE_MS)
    node.check()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with closing((node := Node(tmp_path)).machine):
        yield node


@pytest.mark.parametrize("seed", seeds(3, 40))
def test_a_returning_host_runs_one_missed_tick_and_a_line_has_one_alert(node: Node, seed: int) -> None:
    compare(node, seed)


def test_a_tick_that_gives_way_to_a_stale_run_is_detected(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(levels, "STALE_RUNS_GIVE_WAY", levels.HIGHEST + 1)
    with pytest.raises(AssertionError, match="another line runs"):
        compare(node, 0)
