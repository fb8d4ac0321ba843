"""The small parts of a replica in isolation: command queue, reads, state commits, progress and background work."""

import threading
from pathlib import Path

import pytest

from raftsched.model.errors import TooManyRequests
from raftsched.raft.background import InlineBackground, ThreadBackground
from raftsched.raft.command_queue import CommandQueue
from raftsched.raft.config import RaftConfig
from raftsched.raft.progress import Mode, Progress
from raftsched.raft.reads import ReadBarriers
from raftsched.raft.state_commits import BUSY_EXECUTIONS, BUSY_OPS, MOST_MIGRATED_BYTES, StateCommits
from tests.unit.raft.support import ChainMachine, SimClock
from tests.waiting import DEADLINE_S


def test_the_queue_is_bounded_by_operations_and_by_bytes() -> None:
    queue = CommandQueue(max_ops=10, max_bytes=100)
    queue.put(b"x" * 60, 5, 0.0)
    with pytest.raises(TooManyRequests):
        queue.put(b"x", 6, 0.0)
    with pytest.raises(TooManyRequests):
        queue.put(b"x" * 41, 1, 0.0)
    queue.put(b"y" * 40, 5, 1.0)
    assert [one[:2] for one in queue.take(5, 1_000)] == [(b"x" * 60, 5)]
    queue.put(b"z", 5, 2.0)
    assert queue.drop_older(2.0) == 1
    assert [one[:2] for one in queue.take(100, 100)] == [(b"z", 5)]
    assert (len(queue), queue.ops) == (0, 0)


def test_reads_that_come_during_a_round_wait_for_the_next() -> None:
    reads = ReadBarriers(max_waiting=10, timeout_s=3.0, resend_after_s=0.6)
    responses: list[tuple[str, int | None]] = []
    reads.add(lambda index: responses.append(("first", index)), 0.0)
    reads.begin_round(1, 7)
    reads.add(lambda index: responses.append(("second", index)), 0.0)
    assert not reads.wants_round
    reads.confirmed(1)
    reads.applied(6)
    assert responses == []
    reads.applied(7)
    assert responses == [("first", 7)]
    assert reads.wants_round
    reads.begin_round(2, 9)
    reads.confirmed(1)
    reads.applied(20)
    assert len(responses) == 1
    reads.confirmed(2)
    reads.applied(20)
    assert responses[1:] == [("second", 20)]


def test_a_read_request_without_a_usable_reply_is_resent() -> None:
    reads = ReadBarriers(max_waiting=10, timeout_s=3.0, resend_after_s=0.6)
    responses: list[int | None] = []
    reads.add(responses.append, 0.0)
    first, second = 1, 2
    reads.on_request_sent(first, 0.0)
    reads.on_reply(first, 0)
    assert (reads.wants_request(0.5), reads.wants_request(0.6)) == (False, True)
    reads.on_request_sent(second, 0.6)
    reads.on_reply(second, 5)
    reads.applied(5)
    assert responses == [5]
    assert not reads


def test_a_late_reply_serves_only_the_reads_from_before_its_request() -> None:
    reads = ReadBarriers(max_waiting=10, timeout_s=3.0, resend_after_s=0.6)
    early: list[int | None] = []
    late: list[int | None] = []
    reads.add(early.append, 0.0)
    reads.on_request_sent(1, 0.0)
    reads.add(late.append, 0.1)
    reads.on_request_sent(2, 0.6)
    reads.on_reply(1, 5)
    reads.applied(5)
    assert (early, late) == ([5], [])
    reads.expire(3.1)
    assert (late, bool(reads)) == ([None], False)


def test_reads_are_bounded() -> None:
    reads = ReadBarriers(max_waiting=2, timeout_s=3.0, resend_after_s=0.6)
    for _ in range(2):
        reads.add(lambda _: None, 0.0)
    with pytest.raises(TooManyRequests):
        reads.add(lambda _: None, 0.0)
    reads.expire(3.0)
    assert len(reads) == 0


def test_state_is_committed_after_ten_intervals_or_when_a_reader_waits_and_nothing_is_left_to_apply(
    tmp_path: Path,
) -> None:
    machine = ChainMachine(tmp_path / "state.json")
    commits = StateCommits(RaftConfig(node_id=1, peers=[1], snapshot_dir=tmp_path), machine, SimClock())

    def apply(now_s: float) -> None:
        machine.apply_entry(machine.applied_index + 1, 1, b"")
        commits.applied(now_s)

    commits.poll(0.0, is_idle=True)
    assert commits.due_s(is_idle=True) == float("inf"), "nothing to commit"
    apply(1.0)
    commits.poll(1.0, is_idle=True)
    assert machine.committed_index == 0, "nobody waits for it"
    assert (commits.stale_from_s, commits.due_s(is_idle=True)) == pytest.approx((1.2, 3.0))
    commits.request()
    commits.poll(1.01, is_idle=False)
    assert machine.committed_index == 0, "more is to be applied first"
    commits.poll(1.02, is_idle=True)
    assert machine.committed_index == 1, "a reader waits for it"
    apply(1.03)
    apply(1.05)
    commits.poll(3.031, is_idle=False)
    assert (machine.committed_index, commits.stale_from_s) == (3, float("inf")), "busy or not, the time is over"
    assert commits.safe_index == 1
    apply(3.1)
    machine.dirty_ops = 200_000
    commits.poll(3.1, is_idle=False)
    assert machine.committed_index == 4, "it is much by now"
    apply(3.2)
    machine.migrated_bytes = MOST_MIGRATED_BYTES
    commits.poll(3.2, is_idle=False)
    assert machine.committed_index == 5, "a migration needs its old pages back"


@pytest.mark.parametrize(("entries", "stale_s"), [(1, 1.2), (2, 1.35), (6, 1.8)])
@pytest.mark.parametrize("dirty", [(BUSY_OPS, 0), (1, BUSY_EXECUTIONS)])
def test_readers_accept_an_older_commit_of_a_busy_state_while_entries_keep_coming(
    tmp_path: Path, entries: int, stale_s: float, dirty: tuple[int, int]
) -> None:
    machine = ChainMachine(tmp_path / "state.json")
    commits = StateCommits(RaftConfig(node_id=1, peers=[1], snapshot_dir=tmp_path), machine, SimClock())
    machine.dirty_ops, machine.dirty_executions = dirty
    for number in range(entries):
        commits.applied(1.0 + 0.15 * number)
    assert commits.stale_from_s == pytest.approx(stale_s)
    commits.request()
    assert commits.due_s(is_idle=False) == pytest.approx(1.2)


def test_a_stale_commit_stays_stale_when_the_state_becomes_busy(tmp_path: Path) -> None:
    machine = ChainMachine(tmp_path / "state.json")
    commits = StateCommits(RaftConfig(node_id=1, peers=[1], snapshot_dir=tmp_path), machine, SimClock())
    commits.applied(1.0)
    machine.dirty_ops = BUSY_OPS
    commits.applied(1.3)
    assert commits.stale_from_s == pytest.approx(1.2)


@pytest.mark.parametrize(("commit_s", "delay_s"), [(0.01, 0.8), (0.05, 1.5), (3.0, 2.0)])
def test_a_slow_commit_delays_the_next_of_a_busy_state_unless_a_reader_waits(
    tmp_path: Path, commit_s: float, delay_s: float
) -> None:
    class SlowMachine(ChainMachine):
        def commit(self) -> None:
            clock.now_s += commit_s
            super().commit()

    clock, machine = SimClock(), SlowMachine(tmp_path / "state.json")
    commits = StateCommits(RaftConfig(node_id=1, peers=[1], snapshot_dir=tmp_path), machine, clock)
    commits.applied(0.0)
    commits.poll(2.0, is_idle=True)
    machine.dirty_ops = BUSY_OPS
    for tenths in range(100, 130):
        commits.applied(tenths / 10)
    assert commits.stale_from_s == pytest.approx(10 + delay_s)
    commits.request()
    assert commits.due_s(is_idle=False) == pytest.approx(10.2)


def test_progress_allows_one_probe_and_then_a_window() -> None:
    progress = Progress(responded_s=0.0)
    assert progress.may_send(100)
    progress.on_entries_sent(12, 50)
    assert not progress.may_send(100), "a probe waits for its reply"
    progress.on_accepted(9)
    assert progress.mode is Mode.REPLICATE
    progress.on_entries_sent(12, 60)
    progress.on_entries_sent(15, 60)
    assert not progress.may_send(100)
    for match in (12, 11):
        progress.on_accepted(match)
        assert progress.in_flight_bytes == 60
    progress.become_probe()
    assert (progress.mode, progress.in_flight_bytes) == (Mode.PROBE, 0)


def test_inline_work_ends_before_submit_returns() -> None:
    ended: list[tuple[int | None, Exception | None]] = []
    background = InlineBackground()
    background.submit(lambda: 7, lambda result, error: ended.append((result, error)))
    background.submit(lambda: 1 // 0, lambda result, error: ended.append((result, error)))
    background.poll()
    background.close()
    assert ended[0] == (7, None)
    assert isinstance(ended[1][1], ZeroDivisionError)


def test_a_thread_works_in_order_and_its_results_are_taken_by_poll() -> None:
    woken = threading.Semaphore(0)
    background = ThreadBackground(woken.release, name="test")
    ended: list[object] = []
    main = threading.current_thread()

    def done(result: object, error: Exception | None) -> None:
        assert threading.current_thread() is main
        ended.append(error or result)

    for number in range(3):
        background.submit(lambda number=number: (number, threading.current_thread().name), done)
    background.submit(lambda: 1 // 0, done)
    for _ in range(4):
        assert woken.acquire(timeout=DEADLINE_S)
    assert ended == []
    background.poll()
    assert ended[:3] == [(0, "test"), (1, "test"), (2, "test")]
    assert isinstance(ended[3], ZeroDivisionError)
    background.close()


def test_a_closed_thread_drops_what_has_not_begun() -> None:
    begun, resume = threading.Event(), threading.Event()
    background = ThreadBackground(lambda: None, name="test")
    worked: list[int] = []

    def first() -> None:
        begun.set()
        resume.wait(DEADLINE_S)
        worked.append(1)

    background.submit(first, lambda *_: None)
    background.submit(lambda: worked.append(2), lambda *_: None)
    assert begun.wait(DEADLINE_S)
    closing = threading.Thread(target=background.close)
    closing.start()
    while not background._closing:
        pass
    resume.set()
    closing.join(DEADLINE_S)
    background.poll()
    assert worked == [1]
