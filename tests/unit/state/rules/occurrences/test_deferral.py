"""Under an overlap policy, replays run in turn, and nothing starts beside a handler that is still stopping."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NoRetryWaiting
from raftsched.model.limits import DAY_MS, STOP_WAIT_MAX_MS
from raftsched.model.retry import RUN_TIMEOUT_CLASS
from raftsched.state.commands import cancelled_backlog
from raftsched.state.results import JobCancelled, JobChanged, Leased, Replayed
from raftsched.state.rules.executions import unfinished
from raftsched.store import id_columns
from raftsched.v1 import job_pb2
from tests.unit.state.support import remains
from tests.unit.state.support.costs import count_calls
from tests.unit.state.support.machines import CANCELLED, MINUTE_MS, SNOOZED, Node
from tests.unit.state.support.parents import CHILDREN, Parent
from tests.unit.state.support.updates import update

POLICIES: dict[str, dict[str, Any]] = {
    "skip": {"overlap": job_pb2.OVERLAP_POLICY_SKIP},
    "queue": {"overlap": job_pb2.OVERLAP_POLICY_QUEUE, "overlap_limit": 1},
    "replace": {"overlap": job_pb2.OVERLAP_POLICY_REPLACE},
    "one": {"overlap": job_pb2.OVERLAP_POLICY_ALLOW, "overlap_limit": 1},
    "two": {"overlap": job_pb2.OVERLAP_POLICY_ALLOW, "overlap_limit": 2},
    "any": {"overlap": job_pb2.OVERLAP_POLICY_ALLOW},
}
EXCLUSIVE = ["skip", "queue", "replace", "one"]


class Job:
    """A job whose first tick is a minute away, and its worker."""

    def __init__(self, node: Node, policy: str, **settings: Any) -> None:
        self.node, self.session = node, node.open_session(ttl_ms=DAY_MS)
        (self.id,) = node.create(every_ms=MINUTE_MS, due_ms=node.now_ms + MINUTE_MS, **POLICIES[policy], **settings)

    def take(self, after_ms: int = 0) -> Leased:
        self.node.advance(after_ms)
        self.node.fire()
        return self.node.lease(self.session)

    def dead_letters(self, count: int) -> list[int]:
        self.node.batch(*[command_pb2.TriggerJob(job=self.id, ignore_overlap=True)] * count)
        leased = self.take()
        self.node.fail(leased.token, leased.executions, permanent=True)
        return sorted(leased.executions)

    def time_out(self, leased: Leased) -> None:
        command = command_pb2.Fail()
        for one in leased.executions:
            command.failures.add(token=leased.token, execution=one, error_classes=[RUN_TIMEOUT_CLASS], still_runs=True)
        self.node.do(command)

    def run_all(self) -> list[list[int]]:
        """Returns the executions that ran together."""
        ran = []
        while (leased := self.take()).executions:
            assert not self.take().executions
            self.node.ack(leased.token, leased.executions)
            ran.append(sorted(leased.executions))
        return ran


def replay(node: Node, dead_letters: list[int]) -> list[int]:
    command = command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids(dead_letters))
    return list(node.want(Replayed, command).executions)


def restart(node: Node) -> None:
    node.check()
    node.machine.commit()
    node.reopen()


@pytest.mark.parametrize("policy", EXCLUSIVE)
def test_replays_run_oldest_first_after_the_scheduled_run(node: Node, policy: str) -> None:
    job = Job(node, policy)
    dead = job.dead_letters(3)
    running = job.take(MINUTE_MS)
    replays = replay(node, dead[::-1])[::-1]
    restart(node)
    assert not job.take().executions
    assert "overlap policy" in str(node.refused(NoRetryWaiting, command_pb2.RetryNow(execution=replays[0])))
    assert not node.ack(running.token, running.executions)
    assert job.run_all() == [[one] for one in replays]
    assert not remains.check(node.machine, deletes=True)


@pytest.mark.parametrize(("policy", "sizes"), [("two", [2, 2, 1]), ("any", [5])])
def test_replays_fill_the_limit_of_allow(node: Node, policy: str, sizes: list[int]) -> None:
    job = Job(node, policy)
    replay(node, job.dead_letters(5))
    assert [*map(len, job.run_all())] == sizes


@pytest.mark.parametrize(("policy", "tick"), [("skip", None), ("one", None), ("queue", 1), ("replace", 2)])
def test_ticks_follow_the_policy_and_cancel_no_replay(node: Node, policy: str, tick: int | None) -> None:
    job, start_ms = Job(node, policy), node.now_ms
    replays = replay(node, job.dead_letters(3))
    first = job.take()
    assert not job.take(MINUTE_MS).executions
    assert not job.take(MINUTE_MS).executions
    assert not node.ack(first.token, first.executions)
    ran = job.run_all()
    assert ran[:2] == [[one] for one in replays[1:]]
    assert [node.execution(one).scheduled_for_ms for (one,) in ran[2:]] == (
        [start_ms + tick * MINUTE_MS] if tick else []
    )
    node.check()


def test_a_cancelled_replay_gives_way_and_a_paused_job_runs_the_others(node: Node) -> None:
    job = Job(node, "skip")
    replays = replay(node, job.dead_letters(4))
    node.do(command_pb2.PauseJob(job=job.id))
    node.batch(*(command_pb2.CancelExecution(execution=one) for one in replays[::2]))
    node.advance(DAY_MS - 1)
    node.reclaim_all(age_ms=1_000)
    node.check()
    assert job.run_all() == [[one] for one in replays[1::2]]


@pytest.mark.parametrize("deletes", [False, True])
def test_a_job_ends_with_more_replays_than_one_command_reads(
    node: Node, deletes: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    job = Job(node, "skip")
    replay(node, job.dead_letters(15))
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 3)
    monkeypatch.setattr(cancelled_backlog, "SLICE_ROWS", 4)
    if deletes:
        node.want(JobChanged, command_pb2.DeleteJob(job=job.id))
    else:
        node.want(JobCancelled, command_pb2.CancelJob(job=job.id))
    for _ in range(10):
        assert not job.take().executions
        node.tick()
    node.check()
    assert not node.table("unfinished")
    assert not remains.check(node.machine, deletes=True)


@pytest.mark.parametrize(("policy", "sizes"), [("queue", [1] * 5), ("two", [2, 2, 1]), ("any", [5])])
def test_deferred_replays_follow_a_new_policy(
    node: Node, policy: str, sizes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    job = Job(node, "skip")
    replay(node, job.dead_letters(5))
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 2)
    node.want(JobChanged, update(node, job.id, **POLICIES[policy]))
    node.check()
    assert [*map(len, job.run_all())] == sizes
    assert not node.table("unfinished")


def test_the_work_for_a_replay_does_not_grow_with_those_that_wait(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    job, calls, costs = Job(node, "queue"), count_calls(monkeypatch), []
    dead = job.dead_letters(204)
    for asked in (dead[:4], dead[4:]):
        replay(node, asked)
        leased = job.take()
        calls.clear()
        node.ack(leased.token, leased.executions)
        costs.append(calls.total())
    assert costs[1] <= costs[0] + 10


def test_the_children_of_a_deferred_replay_wait_with_it(node: Node) -> None:
    root = Parent(node, every_ms=1_000)
    root.spawn(1)
    root.run_children(1, fail=True)
    node.fail(root.token, [dead := root.id], permanent=True)
    node.advance(1_000)
    root.lease()
    replay(node, [dead])
    node.tick()
    assert not node.lease(root.session, 1, CHILDREN).executions
    root.finish()
    node.tick()
    root.run_children(1)
    root.lease()
    root.finish()
    assert not remains.check(node.machine, deletes=True)


def test_replays_take_over_their_orphans_and_replace_spares_them(node: Node) -> None:
    root = Parent(node, every_ms=MINUTE_MS, **POLICIES["replace"])
    root.spawn(1)
    node.fail(root.token, [root.id], permanent=True)
    (fresh,) = replay(node, [root.id])
    node.advance(MINUTE_MS)
    root.lease()
    assert root.id == fresh
    root.run_children(1)
    node.check()


@pytest.mark.parametrize("policy", [*EXCLUSIVE, "two"])
@pytest.mark.parametrize("until", ["release", "bound"])
def test_a_retry_waits_for_its_timed_out_attempt(node: Node, policy: str, until: str) -> None:
    job = Job(node, policy, max_runs=1)
    job.time_out(old := job.take(MINUTE_MS))
    assert not job.take(STOP_WAIT_MAX_MS - 1).executions
    restart(node)
    node.do(command_pb2.RetryNow(job=job.id))
    assert not job.take(1).executions
    if until == "release":
        node.release(old.token, old.executions)
    else:
        node.renew(job.session, old.token)
    assert job.run_all() == [[*old.executions]]
    assert not remains.check(node.machine, deletes=True)


def test_a_retry_keeps_its_backoff_if_the_handler_stops_early(node: Node) -> None:
    job = Job(node, "skip")
    job.time_out(old := job.take(MINUTE_MS))
    node.release(old.token, old.executions)
    assert not job.take(999).executions
    assert job.take(1).executions == old.executions


def test_without_a_limit_a_retry_does_not_wait(node: Node) -> None:
    job = Job(node, "any")
    job.time_out(old := job.take(MINUTE_MS))
    assert job.take(1_000).executions == old.executions


@pytest.mark.parametrize("policy", EXCLUSIVE)
@pytest.mark.parametrize("start", ["tick", "trigger", "replay"])
def test_the_next_run_waits_for_a_stopping_handler(node: Node, policy: str, start: str) -> None:
    job = Job(node, policy, max_attempts=1)
    job.time_out(old := job.take(MINUTE_MS))
    if start == "trigger":
        node.do(command_pb2.TriggerJob(job=job.id))
    elif start == "replay":
        replay(node, [*old.executions])
    assert not job.take(MINUTE_MS * (start == "tick")).executions
    restart(node)
    node.release(old.token, old.executions)
    assert len(job.run_all()) == 1
    assert not node.skipped(job.id)


@pytest.mark.parametrize("policy", ["queue", "replace"])
def test_a_tick_that_comes_during_a_run_waits_until_its_handler_has_stopped(node: Node, policy: str) -> None:
    job = Job(node, policy, max_attempts=1)
    old = job.take(MINUTE_MS)
    assert not job.take(MINUTE_MS).executions
    job.time_out(old)
    assert not job.take().executions
    node.do(command_pb2.CloseSession(session=job.session))
    assert len(node.lease(node.open_session()).executions) == 1
    node.check()


def test_a_deferred_tick_keeps_its_start_deadline(node: Node) -> None:
    job = Job(node, "replace", start_deadline_ms=1_000)
    job.take(MINUTE_MS)
    job.take(MINUTE_MS)
    assert node.state_of(tick := node.job(job.id).last_execution) == SNOOZED
    node.advance(1_000)
    node.tick()
    assert node.state_of(tick) == CANCELLED
    node.check()
