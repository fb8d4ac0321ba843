"""Failures that are reported in blocks have the same result as those listed singly, and cost little."""

import random
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.dispatch.worker_messages import fail_command, fail_commands
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.state.queries.cluster import kept
from raftsched.state.queries.executions import attempts_of, get_execution
from raftsched.state.queries.search.executions import newest_first
from raftsched.state.results import Acknowledged
from raftsched.store import id_columns, keys
from raftsched.v1 import execution_pb2, worker_pb2
from tests.soak import seeds
from tests.unit.state.support.costs import PAGE_BYTES, count_calls, written_bytes
from tests.unit.state.support.machines import SUCCEEDED, Node, create_command, profile

FRAMES = '  File "/srv/billing/invoices.py", line 28, in send\n    result = service.post(invoice)\n' * 3
POLICIES = (
    {"max_attempts": 2},
    {"max_attempts": 5},
    {"tenant": "other"},
    {"initial_backoff_ms": 10},
    {"backoff_jitter": 0.5},
    {"max_elapsed_ms": 5_000},
    {"non_retryable_errors": ["OSError"]},
)
KINDS = (
    *[{"error_class": "Down"}] * 5,
    {"error_class": "ConnectionError", "error_bases": ["OSError"]},
    {"error_class": RUN_TIMEOUT_CLASS},
    {"permanent": True},
    {"retry_after_ms": 700},
    {"retry_after_ms": 700, "snooze": True},
)


def report(node: Node, token: int, executions: Sequence[int], **kind: Any) -> worker_pb2.Fail:
    message = worker_pb2.Fail()
    for execution in executions:
        times_ms = {"started_ms": node.now_ms, "ended_ms": node.now_ms + execution % 3}
        error = f"no result for {execution} ✗\n{FRAMES}"
        message.failures.add(token=token, execution_id=execution, error=error, **times_ms, **kind)
    return message


def send(node: Node, message: worker_pb2.Fail, *, singly: bool = False) -> list[int]:
    """Applies a worker's Fail message, and returns the stale executions."""
    commands = [fail_command(message)] if singly else fail_commands(message)
    return sorted(one for command, _ in commands for one in node.want(Acknowledged, command).stale)


def visible(node: Node) -> list[object]:
    view = node.machine.view()
    records = [get_execution(view, keys.unpack_id(key)) for key, _ in node.table("executions")]
    tables = [node.table(name) for name in ("due", "ready_blocks", "leases", "dead_letters", "census")]  # released name
    return [*[(record, attempts_of(view, record)) for record in records if record], *tables, kept(view)]


def history(node: Node, seed: int, *, singly: bool) -> list[object]:
    chance, seen = random.Random(seed), []
    session = node.open_session(ttl_ms=3_600_000)
    for _ in range(3):
        policies = chance.sample(POLICIES, chance.choice((1, 1, 2)))
        command = create_command(chance.randint(20, 70), tenants=[""] * len(policies))
        command.profiles[:] = [profile(**policy).SerializeToString() for policy in policies]
        node.do(command)
    for _ in range(8):
        node.fire()
        leased = node.lease(session, chance.randint(40, 150))
        leased_ids = [execution for execution in leased.executions if chance.random() < 0.97]
        node.start(leased.token, leased_ids[:9])
        if leased_ids:
            node.do(command_pb2.CancelExecution(execution=leased_ids[0]))
        cut = chance.randint(0, len(leased_ids))
        message = report(node, leased.token, chance.sample(leased_ids[:cut], cut), **chance.choice(KINDS))
        message.MergeFrom(report(node, leased.token, [*leased_ids[cut:], 9_999], **chance.choice(KINDS)))
        node.advance(chance.choice((1, 5, 5, 5, 5, 31_000)))
        seen += [send(node, message, singly=singly), send(node, message, singly=singly)]
        node.do(command_pb2.CancelExecution(execution=chance.randint(1, 60)))
        seen += visible(node)
        node.advance(chance.choice((800, 4_000)))
        node.reclaim_all(age_ms=1)
    node.check()
    return seen + visible(node)


@pytest.mark.parametrize("seed", seeds(1, 6))
def test_blocks_end_as_single_failures_do(node: Node, tmp_path: Path, seed: int) -> None:
    singly = Node(tmp_path / "singly")
    with closing(singly.machine):
        assert history(node, seed, singly=False) == history(singly, seed, singly=True)
        assert sum(map(len, node.entries)) < sum(map(len, singly.entries)), "some came in blocks"


def test_shared_attempts_show_the_newest_ten_and_are_deleted_with_their_executions(node: Node) -> None:
    session = node.open_session(ttl_ms=3_600_000)
    leased = node.run(session, 20, max_attempts=20)
    for _ in range(12):
        send(node, report(node, leased.token, leased.executions))
        node.advance(60_000)
        node.fire()
        leased = node.lease(session)
    for ended in ([1, 7, 9], [8], leased.executions):
        view = node.machine.view()
        record = get_execution(view, 12)
        assert record is not None
        assert [attempt.number for attempt in attempts_of(view, record)] == list(range(3, 14))
        node.ack(leased.token, ended)
        node.advance(60_000)
        node.reclaim_all(age_ms=1)
        assert kept(node.machine.view()).attempts == 12 * len(node.table("executions"))
    assert not node.table("shared_attempts")


def test_unrelated_errors_get_separate_rows(node: Node) -> None:
    leased = node.run(node.open_session(), 20)
    message = report(node, leased.token, leased.executions)
    for failure in message.failures:
        failure.error = random.Random(failure.execution_id).randbytes(3_000).hex()
    send(node, message)
    assert not node.table("execution_columns")
    assert [node.execution(one).error for one in leased.executions] == [one.error[:4_096] for one in message.failures]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("executions", id_columns.pack_ids([2, 1])),
        ("executions", id_columns.pack_ids([1, 1])),
        ("executions", b"torn"),
        ("started_ms", b""),
        ("ended_ms", b"\xff" * 16),
        ("errors", b"\xfe\xffone"),
        ("retry_after_ms", -1),
    ],
)
def test_a_malformed_block_changes_nothing(node: Node, field: str, value: object) -> None:
    leased = node.run(node.open_session(), 2)
    ((command, _),) = fail_commands(report(node, leased.token, leased.executions))
    setattr(command.fail.blocks[0], field, value)
    assert node.refused(InvalidField, command).field == f"blocks[0].{field}"


@pytest.mark.suite("long")
def test_the_cost_of_a_failure_and_its_retry_is_bounded(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    jobs, session = 4_000, node.open_session()
    blocks = [node.run(session, 1_000) for _ in range(4)]
    node.machine.commit()
    node.entries.clear()
    calls, bytes_before = count_calls(monkeypatch), written_bytes()
    for leased in blocks:
        send(node, report(node, leased.token, leased.executions))
    node.advance(1_000)
    node.fire(jobs)
    while (leased := node.lease(session)).executions:
        node.ack(leased.token, leased.executions)
    assert node.machine.dirty_ops / jobs < 0.18, "consecutive executions share all their rows"
    assert sum(calls.values()) / jobs < 0.23, "a few for each block and for each row of shared attempts"
    assert sum(map(len, node.entries)) / jobs < 54, "an id and two times in the Fail and the Ack, and the error's id"
    node.machine.commit()
    assert (written_bytes() - bytes_before) / PAGE_BYTES / jobs < 0.0455
    assert node.state_of(jobs) == SUCCEEDED


@pytest.mark.parametrize("wanted", [{}, {"error_class": "Down"}, {"error_contains": "no result"}])
def test_a_search_by_error_finds_failures_that_share_a_row(node: Node, wanted: dict[str, Any]) -> None:
    leased = node.run(node.open_session(), 40)
    send(node, report(node, leased.token, leased.executions[:30], error_class="Down"))
    scan = newest_first(node.machine.view(), execution_pb2.ExecutionFilter(**wanted), 40, only_failed=True)
    assert [step.position for step in scan if step.found] == list(range(30, 0, -1))


def test_a_report_on_the_highest_ids_is_stale(node: Node) -> None:
    leased, highest = node.run(node.open_session()), list(range(keys.MAX_ID - 19, keys.MAX_ID + 1))
    assert send(node, report(node, leased.token, highest)) == highest
    assert node.fail(leased.token, highest) == node.ack(leased.token, highest) == highest


def share_a_retry_row(node: Node) -> int:
    """Fails executions 1 to 40 together. Returns the session."""
    session = node.open_session(ttl_ms=3_600_000)
    leased = node.run(session, 40)
    node.advance(5)
    send(node, report(node, leased.token, leased.executions))
    assert len(node.dump()["due"]) == 1
    return session


def test_a_cancel_within_a_shared_retry_row_leaves_the_other_retries(node: Node) -> None:
    session = share_a_retry_row(node)
    node.batch(command_pb2.CancelExecution(execution=20), command_pb2.CancelJob(job=1), command_pb2.CancelJob(job=40))
    node.check()
    node.advance(1_000)
    node.fire()
    assert list(node.lease(session).executions) == [*range(2, 20), *range(21, 40)]


def test_a_rewind_moves_every_retry_of_a_shared_row(node: Node) -> None:
    session = share_a_retry_row(node)
    node.rewind(600_000)
    node.tick()
    node.check()
    for by_ms, count in ((990, 0), (10, 40)):
        node.advance(by_ms)
        node.fire()
        assert len(node.lease(session).executions) == count
