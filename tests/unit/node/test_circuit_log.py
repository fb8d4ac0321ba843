"""The leader's log names each circuit that opens or closes, within a bound."""

import logging
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.node.alerts import circuit_log
from raftsched.node.alerts.circuit_log import CircuitLog
from raftsched.v1.limit_pb2 import LIMIT_SCOPE_HANDLER
from tests.unit.state.support.machines import QUEUE, Node


@pytest.fixture
def node(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> Iterator[Node]:
    caplog.set_level(logging.INFO, circuit_log.__name__)
    node = Node(tmp_path)
    with closing(node.machine):
        yield node


def fail(node: Node, session: int, count: int, handler: str = "h") -> None:
    leased = node.run(session, count, handler=handler)
    node.advance(5)
    node.fail(leased.token, leased.executions)


@pytest.mark.parametrize(("workers", "words"), [(1, "the pace of the handler h"), (2, "the ejection of the worker")])
def test_a_circuit_gets_one_line_when_it_opens_and_one_when_it_closes(
    node: Node, caplog: pytest.LogCaptureFixture, workers: int, words: str
) -> None:
    log, sessions = CircuitLog(node.machine), [node.open_session(QUEUE) for _ in range(workers)]
    fail(node, sessions[0], 100)
    log.check(0)
    log.check(1)
    node.do(command_pb2.CloseCircuits(handler="h"))
    log.check(2)
    log.check(3)
    opened, closed = caplog.messages
    assert opened.startswith(f"circuit open: {words}")
    assert closed == opened.replace("open", "closed", 1)


def test_many_circuits_are_counted(
    node: Node, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(circuit_log, "MAX_LINES", 2)
    node.do(command_pb2.PutLimit(scope=LIMIT_SCOPE_HANDLER, name="*", circuit_breaker=True))
    log, session = CircuitLog(node.machine), node.open_session()
    for second, handler in enumerate("abcde"):
        fail(node, session, 25, handler)
        log.check(second)
    log.check(circuit_log.PERIOD_S)
    assert caplog.messages == [
        "circuit open: the breaker of the handler a",
        "circuit open: the breaker of the handler b",
        "circuits have opened or closed 3 more times",
    ]
