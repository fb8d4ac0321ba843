"""Commands that wait for their result."""

import pytest

from raftsched.dispatch import pending
from raftsched.dispatch.pending import REPROPOSE_AFTER_S, PendingTable
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, NodeDraining, OutcomeUnknown, TooManyRequests
from raftsched.state.results import Done, Rejected, Result


class Proposer:
    def __init__(self) -> None:
        self.proposed: list[command_pb2.Command] = []
        self.full = False

    def __call__(self, data: bytes, _ops: int, _urgency: int) -> None:
        if self.full:
            raise TooManyRequests()
        self.proposed.append(command_pb2.Command.FromString(data))


@pytest.fixture
def proposer() -> Proposer:
    return Proposer()


@pytest.fixture
def table(proposer: Proposer) -> PendingTable:
    return PendingTable(node_id=2, first_request=100, propose=proposer)


def tick() -> command_pb2.Command:
    return command_pb2.Command(tick=command_pb2.Tick(limit=1))


def test_a_command_is_proposed_with_its_origin_and_a_new_request_number(
    table: PendingTable, proposer: Proposer
) -> None:
    for _ in range(2):
        table.submit(tick(), 1, lambda _result: None, now_s=0, timeout_s=5)
    assert [(command.origin, command.request) for command in proposer.proposed] == [(2, 100), (2, 101)]


def test_a_result_reaches_its_waiter_once(table: PendingTable) -> None:
    results: list[Result] = []
    table.submit(tick(), 1, results.append, now_s=0, timeout_s=5)
    assert table.resolve(100, Done())
    assert not table.resolve(100, Done())
    assert results == [Done()]


def test_a_command_without_result_is_proposed_again_under_the_same_number(
    table: PendingTable, proposer: Proposer
) -> None:
    table.submit(tick(), 1, lambda _result: None, now_s=0, timeout_s=5)
    assert table.poll(REPROPOSE_AFTER_S / 2) == REPROPOSE_AFTER_S
    assert len(proposer.proposed) == 1
    table.poll(REPROPOSE_AFTER_S)
    assert [command.request for command in proposer.proposed] == [100, 100]


def test_after_the_deadline_the_outcome_is_unknown(table: PendingTable) -> None:
    results: list[Result] = []
    table.submit(tick(), 1, results.append, now_s=0, timeout_s=0.5)
    assert table.poll(0) == 0.5
    assert table.poll(0.5) is None
    (result,) = results
    assert isinstance(result, Rejected)
    assert isinstance(result.error, OutcomeUnknown)
    assert len(table) == 0


def test_a_new_leader_gets_everything_at_once(table: PendingTable, proposer: Proposer) -> None:
    for _ in range(3):
        table.submit(tick(), 1, lambda _result: None, now_s=0, timeout_s=5)
    proposer.proposed.clear()
    table.propose_all_again(0.1)
    assert [command.request for command in proposer.proposed] == [100, 101, 102]


def test_a_full_replica_rejects_a_command_that_was_never_proposed(table: PendingTable, proposer: Proposer) -> None:
    proposer.full = True
    results: list[Result] = []
    table.submit(tick(), 1, results.append, now_s=0, timeout_s=5)
    assert isinstance(results[0], Rejected)
    assert isinstance(results[0].error, TooManyRequests)
    assert len(table) == 0


def test_a_full_replica_does_not_drop_what_was_proposed_before(table: PendingTable, proposer: Proposer) -> None:
    results: list[Result] = []
    table.submit(tick(), 1, results.append, now_s=0, timeout_s=5)
    proposer.full = True
    table.poll(REPROPOSE_AFTER_S)
    assert results == []
    proposer.full = False
    table.poll(2 * REPROPOSE_AFTER_S)
    assert len(proposer.proposed) == 2


def test_a_full_table_refuses_at_once(table: PendingTable, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending, "MAX_PENDING", 1)
    results: list[Result] = []
    for _ in range(2):
        table.submit(tick(), 1, results.append, now_s=0, timeout_s=5)
    assert isinstance(results[0], Rejected)
    assert isinstance(results[0].error, TooManyRequests)


def test_a_stopping_node_fails_proposed_commands_with_an_unknown_outcome(table: PendingTable) -> None:
    results: list[Result] = []
    for _ in range(2):
        table.submit(tick(), 1, results.append, now_s=0, timeout_s=5)
    table.fail_all(NodeDraining())
    assert [type(result.error) for result in results if isinstance(result, Rejected)] == [OutcomeUnknown] * 2


def test_a_command_that_the_replica_will_never_take_is_rejected_with_its_error() -> None:
    def refuse(_data: bytes, _ops: int, _urgency: int) -> None:
        raise InvalidField("is too large", field="command")

    table = PendingTable(node_id=1, first_request=1, propose=refuse)
    results: list[Result] = []
    table.submit(tick(), 1, results.append, now_s=0, timeout_s=1)
    assert isinstance(results[0], Rejected)
    assert isinstance(results[0].error, InvalidField)
    assert len(table) == 0


def test_requests_from_before_a_restart_are_recognized(table: PendingTable) -> None:
    for _ in range(2):
        table.submit(tick(), 1, lambda _result: None, now_s=0, timeout_s=1)
    assert [table.is_of_this_process(request) for request in (99, 100, 101, 102)] == [False, True, True, False]


def test_a_retry_waits_until_the_entries_that_may_have_the_command_are_applied() -> None:
    proposed: list[bytes] = []
    positions = iter([(5, 8), (7, 10), (8, 12)])
    table = PendingTable(
        node_id=1,
        first_request=1,
        propose=lambda data, _ops, _urgency: proposed.append(data),
        log_position=positions.__next__,
    )
    table.submit(command_pb2.Command(), 1, lambda _result: None, now_s=0.0, timeout_s=60.0)
    for now_s, copies in ((1.0, 1), (2.0, 1), (3.0, 2)):
        table.poll(now_s)
        assert len(proposed) == copies


def test_bulky_commands_take_turns_and_others_pass_them(table: PendingTable, proposer: Proposer) -> None:
    results: list[Result] = []
    bulky = command_pb2.Command(trigger_job=command_pb2.TriggerJob(payload=bytes(pending.BULKY_WINDOW_BYTES)))
    fitting = 1 + pending.MAX_DEFERRED_BYTES // pending.BULKY_WINDOW_BYTES
    for command in [*[bulky] * (fitting + 1), tick()]:
        table.submit(command, 1, results.append, now_s=0, timeout_s=10, may_defer=True)
    assert isinstance(results.pop().error, TooManyRequests)
    assert table.resolve(100, Done())
    assert table.resolve(small := 101 + fitting, Done())
    table.poll(0.1)
    table.poll(5)
    assert [command.request for command in proposer.proposed] == [100, small, 101]
    assert [type(one.error) for one in results[2:]] == [TooManyRequests] * (fitting - 2)
