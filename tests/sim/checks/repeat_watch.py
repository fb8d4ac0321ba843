"""Checks when the open alert of a command is repeated, by the rule in docs/alerts.md."""

from dataclasses import dataclass, field

from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.machine import Machine
from raftsched.v1.alert_pb2 import ALERT_KIND_STANDARD_ERROR, Alert
from tests.sim.world.timeline import Violation

_HOUR_MS = 3_600_000


@dataclass
class _Known:
    # The latest text, without its execution's id.
    text: str
    sent_ms: int
    # When each text was last sent.
    texts_ms: dict[str, int]
    # The time of each repeat that counts against an allowance, and whether its text was alarming.
    counted: list[tuple[int, bool]] = field(default_factory=list)

    def follow(self, alert: Alert, now_ms: int) -> bool:
        """Takes the alert's state after a further run. Returns whether that run must repeat the alert."""
        previous, self.text = self.text, _text(alert)
        was_sent = self.text in self.texts_ms and 0 <= now_ms - self.texts_ms[self.text] < 24 * _HOUR_MS
        is_alarming = "error" in self.text
        used = sum(0 <= now_ms - time_ms < 24 * _HOUR_MS for time_ms, kind in self.counted if kind == is_alarming)
        if self.text != previous and not was_sent and used < (24 if is_alarming else 5):
            self.counted.append((now_ms, is_alarming))
            return True
        return not 0 <= now_ms - self.sent_ms < 20 * _HOUR_MS


def _text(alert: Alert) -> str:
    return alert.error.rstrip("0123456789")


class RepeatWatch:
    """Follows each alert about standard error, and checks that no run repeats any alert twice. Raises Violation.

    A replay or a discard changes the text of a failure's alert too, so the reference model checks those instead.
    """

    def __init__(self) -> None:
        # Both by the alert's id.
        self._known: dict[int, _Known] = {}
        self._executions: dict[int, int] = {}
        self._repeats: set[tuple[int, int, str]] = set()

    def sent(self, machine: Machine, alert: Alert, *, is_repeat: bool) -> None:
        # An alert about skips names no execution.
        if alert.handler != SHELL_HANDLER or not alert.execution_id:
            return
        now_ms, repeat = machine.counters.now_ms, (alert.id, alert.execution_id, alert.error)
        if repeat in self._repeats and not machine.rewind.epoch:
            raise Violation(f"alert {alert.id} was repeated twice for execution {alert.execution_id}")
        self._repeats.add(repeat)
        if alert.kind != ALERT_KIND_STANDARD_ERROR:
            return
        self._executions[alert.id] = alert.execution_id
        if not is_repeat:
            self._known[alert.id] = _Known(_text(alert), now_ms, {_text(alert): now_ms})
        elif known := self._known.get(alert.id):
            if not known.follow(alert, now_ms):
                raise Violation(f"alert {alert.id} was repeated for {alert.error!r}, after {known}")
            known.sent_ms = known.texts_ms[known.text] = now_ms

    def entry_applied(self, machine: Machine) -> None:
        for alert in machine.alerts.warnings.values():
            if (known := self._known.get(alert.id)) and self._executions[alert.id] != alert.execution_id:
                self._executions[alert.id] = alert.execution_id
                if known.follow(alert, machine.counters.now_ms):
                    raise Violation(f"alert {alert.id} was not repeated for {alert.error!r}")
