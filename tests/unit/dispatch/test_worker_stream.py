"""The effect of each message that a worker sends."""

import asyncio
import struct

import pytest

from raftsched.dispatch import worker_stream
from raftsched.dispatch.worker_messages import FAILED_AT_ONCE, MAX_ITEMS
from raftsched.model.disk_refusal import make_refusal
from raftsched.model.errors import (
    InvalidField,
    OutcomeUnknown,
    ProtocolViolation,
    RaftschedError,
    TooManyRequests,
    WrongCluster,
)
from raftsched.state.results import Acknowledged, Done, Leased, LeasedMany, LeaseEnded, Rejected, Renewed
from raftsched.store.executions import similar_texts
from raftsched.store.id_columns import pack_ids, unpack_ids
from raftsched.v1 import worker_pb2
from raftsched.v1.worker_pb2 import ServerMessage, WorkerMessage
from tests.unit.dispatch.stream_support import Setup, hello
from tests.waiting import EXPIRING_S

SETTINGS = {at: worker_pb2.JobKind(handler=f"handler{at}").SerializeToString() for at in (1, 3)}


@pytest.fixture
async def setup() -> Setup:
    result = Setup()
    await result.connect()
    return result


def ack(sequence: int = 1, executions: tuple[int, ...] = (5, 6)) -> WorkerMessage:
    times = [100] * len(executions)
    completed = worker_pb2.Completed(token=9, execution_ids=executions, started_ms=times, ended_ms=times)
    return WorkerMessage(ack=worker_pb2.Ack(sequence=sequence, leases=[completed]))


async def test_hello_opens_a_session_and_says_how_long_it_lasts() -> None:
    setup = Setup()
    assert await setup.stream.hello(hello())
    assert setup.core.submitted.commands[0].open_session.ttl_ms == 10_000
    (message,) = setup.sent()
    assert message is not None
    assert message.welcome == worker_pb2.Welcome(
        session=7,
        node=2,
        session_ttl_ms=10_000,
        heartbeat_interval_ms=2_500,
        started_after_ms=500,
        cluster_id="test",
    )


async def test_hello_joins_a_session_that_another_stream_opened() -> None:
    setup = Setup()
    assert await setup.stream.hello(hello(session=7))
    assert setup.stream.session == 7
    assert setup.core.submitted.commands == []


async def test_hello_with_an_ended_session_gets_session_lost_and_the_stream_ends() -> None:
    setup = Setup()
    assert not await setup.stream.hello(hello(session=8))
    lost, end = setup.sent()
    assert lost is not None
    assert lost.WhichOneof("message") == "session_lost"
    assert end is None


async def test_another_first_message_is_a_violation_that_names_hello() -> None:
    with pytest.raises(ProtocolViolation, match="first message"):
        await Setup().stream.hello(ack())


async def test_a_second_hello_is_a_violation(setup: Setup) -> None:
    with pytest.raises(ProtocolViolation, match="once"):
        await setup.stream.handle(hello())


async def test_an_empty_message_is_a_violation(setup: Setup) -> None:
    with pytest.raises(ProtocolViolation, match="empty"):
        await setup.stream.handle(WorkerMessage())


async def test_an_ack_is_confirmed_only_when_the_quorum_has_it(setup: Setup) -> None:
    await setup.stream.handle(ack(sequence=3))
    (block,) = setup.core.submitted.commands[0].ack.blocks
    assert block.executions == bytes(7) + b"\x05" + bytes(7) + b"\x06"
    assert setup.sent() == []
    assert setup.resolve(Acknowledged([])) == [ServerMessage(confirm=worker_pb2.Confirm(sequence=3))]


async def test_the_confirmation_of_a_stale_ack_lists_the_refused_executions(setup: Setup) -> None:
    await setup.stream.handle(ack(sequence=3))
    confirm = worker_pb2.Confirm(sequence=3, stale_execution_ids=[6])
    assert setup.resolve(Acknowledged([6])) == [ServerMessage(confirm=confirm)]


async def test_an_ack_that_times_out_must_be_resent(setup: Setup) -> None:
    await setup.stream.handle(ack(sequence=3))
    confirm = worker_pb2.Confirm(sequence=3, retry=True)
    assert setup.resolve(Rejected(OutcomeUnknown())) == [ServerMessage(confirm=confirm)]


async def test_a_large_message_becomes_several_commands_and_one_confirmation(setup: Setup) -> None:
    leases = [
        worker_pb2.Completed(
            token=token,
            execution_ids=range(first, first + 4_500),
            started_ms=range(4_500),
            ended_ms=range(4_500),
            results=[b"%d" % number for number in range(4_500)],
        )
        for token, first in ((1, 1), (2, 5_001))
    ]
    await setup.stream.handle(WorkerMessage(ack=worker_pb2.Ack(sequence=3, leases=leases)))
    blocks = [command.ack.blocks[0] for command in setup.core.submitted.commands]
    assert [(block.token, len(block.executions) // 8, len(block.results)) for block in blocks] == [
        (1, 4_000, 4_000),
        (1, 500, 500),
        (2, 4_000, 4_000),
        (2, 500, 500),
    ]
    assert b"".join(block.executions for block in blocks[2:]) == pack_ids(range(5_001, 9_501))
    assert b"".join(block.started_ms for block in blocks[:2]) == pack_ids(range(4_500))
    assert blocks[3].results[-1] == b"4499"
    for stale in ([6], [], [5_001]):
        assert setup.resolve(Acknowledged(stale)) == []
    confirm = worker_pb2.Confirm(sequence=3, stale_execution_ids=[6, 5_001, 7_000])
    assert setup.resolve(Acknowledged([7_000])) == [ServerMessage(confirm=confirm)]


async def test_a_message_about_very_many_blocks_of_one_execution_is_a_few_commands(setup: Setup) -> None:
    leases = [
        worker_pb2.Completed(token=number, execution_ids=[number], started_ms=[1], ended_ms=[2])
        for number in range(1, MAX_ITEMS + 1)
    ]
    await setup.stream.handle(WorkerMessage(ack=worker_pb2.Ack(sequence=3, leases=leases)))
    commands = setup.core.submitted.commands
    assert [len(command.ack.blocks) for command in commands] == [4_000, 4_000, 2_000]
    assert [block.token for command in commands for block in command.ack.blocks] == [*range(1, MAX_ITEMS + 1)]


async def test_very_many_failures_are_to_be_sent_again_when_one_part_of_them_is_lost(setup: Setup) -> None:
    failures = [worker_pb2.Failure(token=1, execution_id=number) for number in range(1, 2_501)]
    await setup.stream.handle(WorkerMessage(fail=worker_pb2.Fail(sequence=4, failures=failures)))
    parts = [
        [*unpack_ids(block.executions)] for command in setup.core.submitted.commands for block in command.fail.blocks
    ]
    assert parts == [list(range(1, 1_001)), list(range(1_001, 2_001)), list(range(2_001, 2_501))]
    assert setup.resolve(Acknowledged([1])) == []
    assert setup.resolve(Rejected(OutcomeUnknown())) == []
    confirm = worker_pb2.Confirm(sequence=4, retry=True)
    assert setup.resolve(Acknowledged([])) == [ServerMessage(confirm=confirm)]


@pytest.mark.parametrize("was_suspended", [False, True])
async def test_only_a_failure_by_a_suspension_becomes_a_snooze(setup: Setup, was_suspended: bool) -> None:
    setup.core.was_suspended = was_suspended
    suspension, refusal = (str(make_refusal([(1, 0)], [], is_suspended=one)) for one in (True, False))
    fail = worker_pb2.Fail(sequence=4)
    fail.failures.add(token=1, execution_id=1, error=suspension)
    fail.failures.add(token=1, execution_id=2, error=suspension, permanent=True)
    fail.failures.add(token=1, execution_id=3, error=refusal)
    await setup.stream.handle(WorkerMessage(fail=fail))
    (command,) = setup.core.submitted.commands
    assert [failure.execution for failure in command.fail.failures if failure.snooze] == [1] * was_suspended
    assert len(command.fail.failures) + sum(len(unpack_ids(block.executions)) for block in command.fail.blocks) == 3


async def test_a_message_that_the_state_machine_refuses_ends_the_stream_with_its_error(setup: Setup) -> None:
    await setup.stream.handle(ack())
    error = InvalidField("is broken", field="ack")
    assert setup.resolve(Rejected(error)) == [None]
    assert setup.stream.refusal is error


@pytest.mark.parametrize(
    ("message", "field"),
    [
        (
            worker_pb2.Ack(leases=[worker_pb2.Completed(execution_ids=[1], started_ms=[1], ended_ms=[])]),
            "ack.leases[0].ended_ms",
        ),
        (
            worker_pb2.Ack(leases=[worker_pb2.Completed(execution_ids=[1], started_ms=[-1], ended_ms=[1])]),
            "ack.leases[0].started_ms",
        ),
        (
            worker_pb2.Ack(
                leases=[
                    worker_pb2.Completed(execution_ids=range(10_001), started_ms=[1] * 10_001, ended_ms=[1] * 10_001)
                ]
            ),
            "ack.leases",
        ),
        (worker_pb2.Fail(failures=[worker_pb2.Failure(started_ms=-1)]), "fail.failures[0].started_ms/ended_ms"),
        (worker_pb2.Started(started_ms=-1), "started.started_ms"),
        (worker_pb2.Started(started_ms=2**48), "started.started_ms"),
        (worker_pb2.Heartbeat(held_tokens=range(100_001)), "heartbeat.held_tokens"),
    ],
)
async def test_malformed_columns_are_violations_that_name_the_field(setup: Setup, message: object, field: str) -> None:
    name = type(message).__name__.lower()
    with pytest.raises(ProtocolViolation) as caught:
        await setup.stream.handle(WorkerMessage(**{name: message}))
    assert caught.value.field == field


@pytest.mark.parametrize("is_listed", [False, True])
async def test_long_error_texts_are_cut_at_a_character(setup: Setup, is_listed: bool) -> None:
    failure = worker_pb2.Failure(token=9, execution_id=5, error="ü" * 5_000, snooze=is_listed, retry_after_ms=1)
    await setup.stream.handle(WorkerMessage(fail=worker_pb2.Fail(sequence=1, failures=[failure])))
    fail = setup.core.submitted.commands[0].fail
    if is_listed:
        assert fail.failures[0].error == "ü" * 2_048
    else:
        assert fail.blocks[0].errors == similar_texts.pack(["ü" * 2_048])


async def test_a_heartbeat_is_confirmed_once_the_renewal_is_applied(setup: Setup) -> None:
    await setup.stream.handle(WorkerMessage(heartbeat=worker_pb2.Heartbeat(sequence=4, held_tokens=[9])))
    renew = setup.core.submitted.commands[0].renew
    assert (renew.sessions[0].session, renew.grant_timeout_ms) == (7, 5_000)
    assert setup.resolve(Renewed(lost=[])) == [ServerMessage(renewed=worker_pb2.Renewed(sequence=4))]


async def test_a_heartbeat_of_an_expired_session_ends_all_its_streams(setup: Setup) -> None:
    await setup.stream.handle(WorkerMessage(heartbeat=worker_pb2.Heartbeat(sequence=4)))
    lost, end = setup.resolve(Renewed(lost=[7]))
    assert lost is not None
    assert lost.WhichOneof("message") == "session_lost"
    assert end is None


async def test_a_lost_renewal_gets_no_response(setup: Setup) -> None:
    await setup.stream.handle(WorkerMessage(heartbeat=worker_pb2.Heartbeat(sequence=4)))
    assert setup.resolve(Rejected(OutcomeUnknown())) == []


async def test_credit_is_leased_and_the_block_is_sent_in_columns(setup: Setup) -> None:
    await setup.stream.handle(WorkerMessage(credit=worker_pb2.Credit(total=2)))
    setup.core.plan()
    setup.core.loop_submitted.resolve(
        LeasedMany(
            {
                0: Leased(
                    7,
                    9,
                    [5, 6],
                    struct.pack("<2Q", 1, 2),
                    [10, 20],
                    [1, 2],
                    [1, 3],
                    [b"", b"x"],
                    settings=[SETTINGS[1], SETTINGS[3]],
                    tenants=["", ""],
                )
            }
        )
    )
    (message,) = setup.sent()
    assert message is not None
    batch = message.lease_batch
    assert (batch.token, list(batch.execution_ids), list(batch.attempts)) == (9, [5, 6], [1, 2])
    assert [batch.kinds[i].handler for i in batch.kind_indexes] == ["handler1", "handler3"]
    assert list(batch.payloads) == [b"", b"x"]


async def test_columns_with_only_default_values_stay_empty(setup: Setup) -> None:
    await setup.stream.handle(WorkerMessage(credit=worker_pb2.Credit(total=2)))
    setup.core.plan()
    setup.core.loop_submitted.resolve(
        LeasedMany(
            {0: Leased(7, 9, [5, 6], bytes(16), [10, 20], [1, 1], [3, 3], settings=[SETTINGS[3]] * 2, tenants=["", ""])}
        )
    )
    (message,) = setup.sent()
    assert message is not None
    batch = message.lease_batch
    assert not batch.attempts
    assert not batch.kind_indexes
    assert not batch.payloads
    assert [kind.handler for kind in batch.kinds] == ["handler3"]


async def test_a_release_that_the_quorum_did_not_take_is_submitted_again(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_stream, "RELEASE_AGAIN_AFTER_S", 0.0)
    leases = [worker_pb2.LeasedExecutions(token=9, execution_ids=[5])]
    await setup.stream.handle(WorkerMessage(release=worker_pb2.Release(leases=leases)))
    setup.resolve(Rejected(OutcomeUnknown()))
    later = asyncio.Event()
    asyncio.get_running_loop().call_later(0.0, later.set)
    await later.wait()
    first, second = setup.core.submitted.commands
    assert first == second
    setup.resolve(Acknowledged([]))
    await setup.stream.wait_until_idle()
    assert setup.core.submitted.waiting == []


@pytest.mark.parametrize("all_reported", [False, True])
async def test_goodbye_closes_the_session_and_then_the_stream(setup: Setup, all_reported: bool) -> None:
    await setup.stream.handle(WorkerMessage(goodbye=worker_pb2.Goodbye(all_reported=all_reported)))
    close = setup.core.submitted.commands[0].close_session
    assert (close.session, close.all_reported) == (7, all_reported)
    assert setup.resolve(Done()) == [None]


async def test_a_worker_is_notified_of_revoked_leases(setup: Setup) -> None:
    setup.hub.lease_ended(LeaseEnded(7, 9, [5], worker_pb2.CANCEL_REASON_RUN_TIMEOUT))
    (message,) = setup.sent()
    assert message is not None
    assert message.cancel_execution.reason == worker_pb2.CANCEL_REASON_RUN_TIMEOUT


@pytest.mark.parametrize("begun", [True, False])
async def test_a_worker_is_asked_whether_it_has_begun(setup: Setup, begun: bool) -> None:
    asked = asyncio.create_task(setup.hub.ask_to_drop(7, 5, 9, timeout_s=5))
    message = await setup.stream.send_queue.get()
    assert message is not None
    resolve = worker_pb2.CancelAnswer(question=message.cancel_execution.question, begun=begun)
    await setup.stream.handle(WorkerMessage(cancel_answer=resolve))
    assert await asked is (not begun)


async def test_asking_a_silent_or_absent_worker_returns_none(setup: Setup) -> None:
    assert await setup.hub.ask_to_drop(7, 5, 9, timeout_s=EXPIRING_S) is None
    assert await setup.hub.ask_to_drop(8, 5, 9, timeout_s=EXPIRING_S) is None


async def test_a_stream_that_floods_is_refused_with_a_typed_error(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_stream, "MAX_MESSAGES_PER_S", 10)

    async def flood() -> None:
        for total in range(11):
            await setup.stream.handle(WorkerMessage(credit=worker_pb2.Credit(total=total)))

    with pytest.raises(TooManyRequests) as caught:
        await flood()
    assert caught.value.field == "stream"


async def test_a_stream_is_not_read_while_too_many_commands_are_in_flight(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_stream, "MAX_IN_FLIGHT", 2)
    for sequence in (1, 2):
        await setup.stream.handle(ack(sequence))
    third = asyncio.create_task(setup.stream.handle(ack(3)))
    await asyncio.sleep(0)
    assert not third.done()
    setup.resolve(Acknowledged([]))
    await third
    assert len(setup.core.submitted.commands) == 3


async def test_a_stream_is_not_read_while_most_parts_of_a_long_message_are_in_flight(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_stream, "MAX_IN_FLIGHT", 2)
    failures = [worker_pb2.Failure(token=1, execution_id=number) for number in range(1, 2 * FAILED_AT_ONCE + 2)]
    await setup.stream.handle(WorkerMessage(fail=worker_pb2.Fail(sequence=1, failures=failures)))
    following = asyncio.create_task(setup.stream.handle(ack(2)))
    for in_flight in (2, 1):
        setup.resolve(Acknowledged([]))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert following.done() == (in_flight < 2)


async def test_a_worker_that_does_not_read_is_refused(setup: Setup, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_stream, "MAX_UNREAD", 3)
    monkeypatch.setattr(worker_stream, "UNREAD_TIMEOUT_S", 0.0)
    for _ in range(4):
        setup.stream.send(ServerMessage())
    with pytest.raises(TooManyRequests, match="unread"):
        await setup.stream.handle(ack())


async def test_a_worker_that_reads_too_slowly_is_refused(setup: Setup, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker_stream, "MAX_QUEUED", 3)
    for _ in range(4):
        setup.stream.send(ServerMessage())
    setup.stream.written()
    with pytest.raises(TooManyRequests, match="unread"):
        await setup.stream.handle(ack())


async def test_a_closed_stream_gets_no_more_leases_and_is_not_found_any_more(setup: Setup) -> None:
    await setup.stream.handle(WorkerMessage(credit=worker_pb2.Credit(total=2)))
    setup.stream.closed()
    setup.core.plan()
    assert setup.core.loop_submitted.commands == []
    assert setup.hub.stream_count == 0


async def test_wait_until_idle_waits_for_the_quorum(setup: Setup) -> None:
    await setup.stream.handle(ack())
    waiting = asyncio.create_task(setup.stream.wait_until_idle())
    await asyncio.sleep(0)
    assert not waiting.done()
    setup.core.submitted.resolve(Acknowledged([]))
    await waiting


def test_only_transient_errors_ask_for_a_retry() -> None:
    assert worker_stream._may_be_repeated(OutcomeUnknown())
    assert worker_stream._may_be_repeated(TooManyRequests())
    assert not worker_stream._may_be_repeated(RaftschedError())


async def test_a_worker_that_reads_is_not_refused_after_a_burst_of_messages(setup: Setup) -> None:
    setup.hub.lease_ended(LeaseEnded(7, 9, list(range(5_000)), worker_pb2.CANCEL_REASON_RUN_TIMEOUT))
    await setup.stream.handle(ack())
    assert len(setup.core.submitted.commands) == 1


async def test_credit_waits_while_much_is_unread_and_counts_once_it_is_read(
    setup: Setup, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_stream, "MAX_UNREAD", 1)
    for _ in range(2):
        setup.stream.send(ServerMessage())
    await setup.stream.handle(WorkerMessage(credit=worker_pb2.Credit(total=2)))
    setup.core.plan()
    assert setup.core.loop_submitted.commands == []
    setup.stream.send_queue.get_nowait()
    setup.stream.written()
    setup.core.plan()
    assert setup.core.loop_submitted.commands[0].lease_many.shares[0].limit == 2


async def test_only_the_session_that_was_asked_may_respond(setup: Setup) -> None:
    asked = asyncio.create_task(setup.hub.ask_to_drop(7, 5, 9, timeout_s=5))
    message = await setup.stream.send_queue.get()
    assert message is not None
    setup.hub.on_response(8, message.cancel_execution.question, begun=False)
    await asyncio.sleep(0)
    assert not asked.done()
    setup.hub.on_response(7, message.cancel_execution.question, begun=True)
    assert await asked is False


async def test_a_session_of_another_cluster_is_refused() -> None:
    stranger = WorkerMessage(hello=worker_pb2.Hello(worker="w", session=7, queues=["q"], cluster_id="staging"))
    with pytest.raises(WrongCluster) as caught:
        await Setup().stream.hello(stranger)
    assert caught.value.metadata == {"this_cluster": "test"}


@pytest.mark.parametrize(
    "message",
    [
        worker_pb2.Ack(leases=[worker_pb2.Completed()] * 10_001),
        worker_pb2.Started(leases=[worker_pb2.LeasedExecutions()] * 10_001),
        worker_pb2.Release(leases=[worker_pb2.LeasedExecutions()] * 10_001),
    ],
)
async def test_empty_blocks_are_bounded_too(setup: Setup, message: object) -> None:
    name = type(message).__name__.lower()
    with pytest.raises(ProtocolViolation) as caught:
        await setup.stream.handle(WorkerMessage(**{name: message}))
    assert caught.value.field == f"{name}.leases"


@pytest.mark.parametrize(
    ("is_new", "has_job_key", "reason", "is_released"),
    [(True, True, "REPLACED", False), (False, True, "REQUESTED", False), (False, False, "REPLACED", True)],
)
async def test_a_key_waits_only_for_a_stop_that_the_worker_will_report(
    is_new: bool, has_job_key: bool, reason: str, is_released: bool
) -> None:
    setup, first = Setup(), hello()
    first.hello.uses_exchanges = is_new
    await setup.stream.hello(first)
    setup.hub.lease_ended(LeaseEnded(7, 9, [5], worker_pb2.CANCEL_REASON_REPLACED, {5: has_job_key}))
    order = setup.sent()[-1].cancel_execution
    assert (worker_pb2.CancelReason.Name(order.reason), order.awaits_stop) == (f"CANCEL_REASON_{reason}", is_new)
    assert setup.core.submitted.commands[-1].HasField("release") == is_released
