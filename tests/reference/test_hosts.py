"""A model of a host's crontab, written from docs/crontabs.md and docs/alerts.md, is compared with the state machine.

The two are compared minute by minute. The host comes and goes, and its commands take no time.
"""

import json
import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import CloseSession, KeepNotes
from raftsched.model import alerts as alert_limits
from raftsched.state.queries.feed import FeedFilter, read_batch
from raftsched.state.rules.occurrences import start_deadline
from raftsched.v1.alert_pb2 import ALERT_KIND_DEAD_LETTER, ALERT_KIND_SKIPPED, ALERT_KIND_STANDARD_ERROR
from raftsched.v1.event_pb2 import EVENT_TYPE_ALERT_RAISED
from raftsched.v1.execution_pb2 import SKIP_REASON_OVERLAP
from raftsched.v1.worker_pb2 import Note
from tests.soak import seeds
from tests.unit.state.support.alerts import alert_events, put_rule
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node

HOUR_MS = 60 * MINUTE_MS
PERIODS_MINUTES = (7, 25, 45, 60, 90, 200)
# What commands write. `{}` stands for a value that changes with each run.
HARMLESS = ("took {} s", "pid {} is slow", "dump: keine Verbindung", "leftover exited with return code 1")
ALARMING = "dump[{}]: error: no database"
GUARD, SCRIPT = "test -e flag && backup", "sh backup"


# The lines of a text, each with its number among those that are equal.
Text = set[tuple[str, int]]


def text_of(*lines: str) -> Text:
    return {(line, lines[:at].count(line)) for at, line in enumerate(lines)}


@dataclass
class OpenAlert:
    text: Text
    is_minor: bool = False
    # The time and the text of each message.
    sent: list[tuple[int, Text]] = field(default_factory=list)
    # The time of each repeat for a new line, and whether that was alarming.
    counted: list[tuple[int, bool]] = field(default_factory=list)

    def is_repeated_by(self, text: Text, now_ms: int) -> bool:
        new = text.difference(self.text, *(sent for time_ms, sent in self.sent if now_ms - time_ms < 24 * HOUR_MS))
        self.text, was_minor, self.is_minor = text, self.is_minor, False
        if was_minor:
            return True
        is_alarming = any(line == ALARMING for line, _ in new)
        used = sum(now_ms - time_ms < 24 * HOUR_MS for time_ms, kind in self.counted if kind == is_alarming)
        if new and used < (24 if is_alarming else 5):
            self.counted.append((now_ms, is_alarming))
            return True
        return now_ms - self.sent[-1][0] >= 20 * HOUR_MS


@dataclass
class Line:
    period_ms: int
    command: str
    # How likely a run is to end unlike the one before.
    fickleness: float
    # The ticks since the host last took its work.
    missed_ms: list[int] = field(default_factory=list)
    # The latest run's exit status, and its lines of output.
    status: int = 0
    output: list[str] = field(default_factory=list)
    # By kind.
    alerts: dict[int, OpenAlert] = field(default_factory=dict)
    messages: int = 0

    def take_runnable_ticks(self, now_ms: int) -> list[int]:
        """Returns the ticks of which exactly one must run now, unless there are none."""
        runnable, self.missed_ms = [tick_ms for tick_ms in self.missed_ms if now_ms - tick_ms < HOUR_MS], []
        return runnable

    def run(self, rng: random.Random, now_ms: int) -> None:
        if not self.messages or rng.random() < self.fickleness:
            if not self.messages or rng.random() < 0.2:
                self.status = rng.choice((0, 1, 1, 2))
            self.output = rng.choices([*HARMLESS, ALARMING], k=rng.choice((0, 1, 1, 1, 2, 2, 2)))
        if self.status:
            is_minor = (self.command, self.status, self.output) == (GUARD, 1, [])
            self._report(ALERT_KIND_DEAD_LETTER, text_of(self.heading, *self.output), now_ms, is_minor=is_minor)
            return
        self.alerts.pop(ALERT_KIND_DEAD_LETTER, None)
        if self.output:
            self._report(ALERT_KIND_STANDARD_ERROR, text_of(*self.output), now_ms)
        else:
            self.alerts.pop(ALERT_KIND_STANDARD_ERROR, None)

    @property
    def heading(self) -> str:
        return f"exit status {self.status}, {'output:' if self.output else 'no output'}"

    def _report(self, kind: int, text: Text, now_ms: int, *, is_minor: bool = False) -> None:
        if kind not in self.alerts:
            self.alerts[kind] = OpenAlert(text, is_minor)
        elif is_minor or not self.alerts[kind].is_repeated_by(text, now_ms):
            return
        self.alerts[kind].sent.append((now_ms, text))
        self.messages += 1


def run_commands(node: Node, session: int, lines: dict[int, Line], rng: random.Random) -> None:
    runnable = {job: line.take_runnable_ticks(node.now_ms) for job, line in lines.items()}
    leased = node.lease(session)
    assert sorted(leased.jobs) == [job for job in lines if runnable[job]], "another line runs"
    for execution, job in zip(leased.executions, leased.jobs, strict=True):
        assert node.execution(execution).scheduled_for_ms in runnable[job]
        line, index = lines[job], node.machine.applied_index
        before = line.messages
        line.run(rng, node.now_ms)
        output = [one.format(execution) for one in line.output]
        if line.status:
            node.fail(leased.token, [execution], permanent=True, error="\n".join([line.heading, *output]))
        else:
            node.do(KeepNotes(notes=[Note(token=leased.token, execution_id=execution, warning="\n".join(output))]))
            node.ack(leased.token, [execution])
        sent = read_batch(node.machine.view(), index, FeedFilter(frozenset({EVENT_TYPE_ALERT_RAISED}))).events
        assert [one.alert.job_id for one in sent] == [job] * (line.messages - before), "other messages are sent"


def compare(node: Node, seed: int) -> None:
    rng, lines, session = random.Random(seed), {}, 0
    settings = {"handler": "shell.run", "start_deadline_ms": HOUR_MS, "labels": {"crontab.source": "root"}}
    node.do(put_rule(ALERT_KIND_DEAD_LETTER))
    for minutes, fickleness in zip(PERIODS_MINUTES, (1, 0.3, 0, 0, 0.3, 0), strict=True):
        line = Line(minutes * MINUTE_MS, rng.choice((GUARD, SCRIPT)), fickleness)
        payload = json.dumps({"command": line.command}).encode()
        (job,) = node.create(every_ms=line.period_ms, payloads=[payload], **settings)
        lines[job] = line
    for _ in range(27 * 60):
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
        alerts = sorted((alert.job_id, alert.kind) for alert in node.machine.alerts.open.values())
        assert alerts == sorted((job, kind) for job, line in lines.items() for kind in line.alerts)
        node.advance(MINUTE_MS)
    node.check()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with closing((node := Node(tmp_path)).machine):
        yield node


@pytest.mark.parametrize("seed", seeds(3, 40))
def test_a_returning_host_runs_one_missed_tick_and_alerts_are_sent_by_the_rule(node: Node, seed: int) -> None:
    compare(node, seed)


@pytest.mark.parametrize(
    ("limit", "value"), [("REPEATS_PER_DAY", 6), ("SENT_LINES_KEPT", 1), ("REMINDER_MS", 30 * HOUR_MS)]
)
def test_other_repeats_are_detected(node: Node, monkeypatch: pytest.MonkeyPatch, limit: str, value: int) -> None:
    monkeypatch.setattr(alert_limits, limit, value)
    with pytest.raises(AssertionError, match="other messages"):
        compare(node, 2)


@pytest.mark.parametrize("is_line", [True, False])
@pytest.mark.parametrize("period_hours", [1, 6])
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_skipped_ticks_are_reported_by_the_rule(node: Node, seed: int, period_hours: int, is_line: bool) -> None:
    rng, period_ms, labels = random.Random(seed), period_hours * HOUR_MS, {"crontab.source": "root"} if is_line else {}
    node.do(put_rule(ALERT_KIND_SKIPPED, skip_reasons=[SKIP_REASON_OVERLAP]))
    node.create(every_ms=period_ms, handler="shell.run", labels=labels)
    expected: list[str] = []
    sent_ms, skip_ms, runs, repeats_ms = None, 0, 0, list[int]()
    session = node.open_session(ttl_ms=24 * HOUR_MS)
    # How many ticks each run skips: the line is slow, hangs, recovers, and is then slow now and then.
    for skips in [*[1] * 25, 30, *[0] * 11, *[1, 0] * 9, *rng.choices((0, 1, 2), (10, 1, 1), k=50)]:
        node.fire()
        leased, runs = node.lease(session), runs + 1
        if sent_ms is not None and (not is_line or runs == 10 or node.now_ms - skip_ms >= 20 * HOUR_MS):
            sent_ms, repeats_ms = None, []
            expected.append("-1")
        for _ in range(skips):
            node.advance(period_ms)
            node.fire()
            repeats_ms = [time_ms for time_ms in repeats_ms if node.now_ms - time_ms < 24 * HOUR_MS]
            if is_new := is_line and sent_ms is not None and runs > 1 and len(repeats_ms) < 5:
                repeats_ms.append(node.now_ms)
            skip_ms, runs = node.now_ms, 0
            if sent_ms is None or is_new or (is_line and node.now_ms - sent_ms >= 20 * HOUR_MS):
                sent_ms = node.now_ms
                expected.append("+1")
        node.ack(leased.token, leased.executions)
        node.advance(period_ms)
        assert alert_events(node) == expected
    node.check()


def test_a_tick_that_gives_way_to_a_stale_run_is_detected(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(start_deadline, "skip_stale_runs", lambda *_: False)
    with pytest.raises(AssertionError, match="another line runs"):
        compare(node, 0)
