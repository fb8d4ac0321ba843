import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import JobNotFound, JobStateForbids
from raftsched.state.commands import delete as deleting
from raftsched.state.results import JobChanged, LeaseEnded
from raftsched.store import keys
from raftsched.store.environment import TABLE_NAMES
from raftsched.store.meta import meta_keys
from raftsched.v1 import job_pb2, worker_pb2
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, NOT_OF_JOBS, START_MS, Node, minutely

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
QUEUE = job_pb2.OVERLAP_POLICY_QUEUE
ALL = job_pb2.CATCH_UP_POLICY_ALL


def delete(job: int) -> command_pb2.DeleteJob:
    return command_pb2.DeleteJob(job=job)


def left(node: Node) -> dict[str, int]:
    """Returns the remaining rows that belong to jobs, by table."""
    tables = {name: len(node.table(name)) for name in TABLE_NAMES if name not in NOT_OF_JOBS}
    tables["deadlines"] = sum(key[0] == keys.DELETION for key, _ in node.table("deadlines"))
    return {name: count for name, count in tables.items() if count}


def test_nothing_is_left_of_a_job(node: Node) -> None:
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    (job,) = node.create(ticks_ms=minutely(9), names=["n"], payloads=[b"p"], pause_after_failures=5, overlap=ALLOW)
    for ends in (node.ack, node.fail):
        node.advance(MINUTE_MS)
        node.fire()
        leased = node.lease(session)
        ends(leased.token, leased.executions)
    node.do(command_pb2.TriggerJob(job=job, payload=b"own"))
    leased = node.lease(session)
    node.fail(leased.token, leased.executions, permanent=True)
    node.advance(4 * MINUTE_MS)
    node.fire()
    assert {"dead_letters", "skipped", "extras", "execution_payloads", "due"} <= set(left(node))
    assert node.do(delete(job)) == JobChanged(job)
    node.tick()
    assert left(node) == {}
    assert node.machine.counters.dead_letters == 0
    assert node.machine.next_due_ms(ALL_SHARDS) is None


def test_deleting_again_is_harmless(node: Node) -> None:
    (job,) = node.create(names=["n"])
    node.do(delete(job))
    node.tick()
    before = node.dump()
    assert node.do(delete(job)) == JobChanged(job)
    assert node.dump() == before
    for unknown in (0, job + 1):
        node.refused(JobNotFound, delete(unknown))


def test_the_name_of_a_deleted_job_is_free_at_once(node: Node) -> None:
    for number in range(1, 20):
        assert node.create(names=["n"]) == [number]
        node.do(delete(number))
    assert node.table("sorted_names") == []


def test_deleting_a_job_keeps_a_name_that_another_job_has_taken(node: Node) -> None:
    (job,) = node.create(names=["n"])
    node.do(command_pb2.CancelJob(job=job))
    (other,) = node.create(names=["n"])
    node.do(delete(job))
    assert node.table("sorted_names") == [(b"default\0n", keys.pack_id(other))]
    node.do(delete(other))
    assert node.machine.counters.jobs_cancelled == 0


def test_a_leased_or_running_execution_prevents_the_deletion(node: Node) -> None:
    session = node.open_session()
    (job,) = node.create(every_ms=MINUTE_MS, overlap=ALLOW)
    node.fire()
    leased = node.lease(session)
    assert node.refused(JobStateForbids, delete(job)).metadata == {"job": str(job), "execution": "1"}
    node.start(leased.token, leased.executions)
    node.refused(JobStateForbids, delete(job))
    # An execution that is only waiting does not prevent the deletion.
    node.fail(leased.token, leased.executions)
    node.advance(MINUTE_MS)
    node.fire()
    node.do(delete(job))
    node.tick()
    assert left(node) == {}


@pytest.mark.parametrize("how", ["paused", "cancelled", "finished", "queued", "awaiting ticks"])
def test_a_job_is_deleted_whatever_its_state(node: Node, how: str) -> None:
    session = node.open_session()
    if how == "finished":
        leased = node.run(session)
        node.ack(leased.token, leased.executions)
    elif how == "queued":
        node.create(every_ms=MINUTE_MS, overlap=QUEUE, overlap_limit=5)
        for _ in range(3):
            node.fire()
            node.advance(MINUTE_MS)
    else:
        node.create(ticks_ms=minutely(1))
        if how == "awaiting ticks":
            node.advance(MINUTE_MS)
            node.fire()
        elif how == "paused":
            node.do(command_pb2.PauseJob(job=1, note="n"))
        else:
            node.do(command_pb2.CancelJob(job=1))
    node.do(delete(1))
    node.tick()
    assert left(node) == {}
    for key, value in node.table("schedules"):
        assert value[:8] == bytes(8), key
    assert node.machine.counters.jobs_cancelled == 0


def test_a_long_history_is_removed_in_bounded_steps_after_the_job(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deleting, "SLICE_ROWS", 3)
    monkeypatch.setattr(deleting, "FIRST_SLICE_ROWS", 3)
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    (job,) = node.create(every_ms=MINUTE_MS, names=["n"])
    for _ in range(10):
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions)
        node.advance(MINUTE_MS)
    node.do(delete(job))
    assert (node.table("jobs"), node.table("sorted_names")) == ([], [])
    assert len(node.table("executions")) == 7
    steps = 0
    while left(node):
        assert node.machine.next_deadline_ms() == node.now_ms
        before = len(node.table("executions"))
        node.tick()
        assert before - len(node.table("executions")) <= 3
        steps += 1
    assert steps == 3


@pytest.mark.suite("long")
def test_a_hundred_jobs_with_short_histories_are_removed_quickly(node: Node) -> None:
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    jobs = node.create(100, every_ms=MINUTE_MS)
    for _ in range(15):
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions)
        node.advance(MINUTE_MS)
    node.batch(*map(delete, jobs))
    ticks = 0
    while left(node):
        node.tick()
        ticks += 1
    assert 0 < ticks < 5


def test_a_running_execution_deep_in_the_history_is_revoked(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.state.rules.executions.unfinished.MAX_EXECUTIONS", 2)
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    (job,) = node.create(every_ms=MINUTE_MS, overlap=ALLOW)
    node.fire()
    first = node.lease(session)
    for _ in range(3):
        node.advance(MINUTE_MS)
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions)
    node.do(delete(job))
    reason = worker_pb2.CANCEL_REASON_REQUESTED
    awaited = dict.fromkeys(first.executions, False)
    assert node.effects.leases_ended == [LeaseEnded(session, first.token, list(first.executions), reason, awaited)]
    node.release(first.token, first.executions)
    node.tick()
    assert left(node) == {}
    assert node.ack(first.token, first.executions) == list(first.executions)


def test_a_pending_execution_deep_in_the_history_never_starts(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.state.rules.executions.unfinished.MAX_EXECUTIONS", 2)
    monkeypatch.setattr(deleting, "SLICE_ROWS", 2)
    monkeypatch.setattr(deleting, "FIRST_SLICE_ROWS", 2)
    (job,) = node.create(every_ms=MINUTE_MS, overlap=ALLOW, payloads=[b"p"])
    for _ in range(7):
        node.fire()
        node.advance(MINUTE_MS)
    node.do(delete(job))
    node.machine.commit()
    node.reopen()
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    assert node.lease(session, 2).executions == ()
    while left(node):
        node.tick()
        assert node.lease(session, 1).executions == ()
    assert [key for key, _ in node.table("meta") if key.startswith(meta_keys.META_CANCELLING)] == []


def test_several_pending_executions_deep_in_the_history_leave_no_rows(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.state.rules.executions.unfinished.MAX_EXECUTIONS", 1)
    monkeypatch.setattr(deleting, "SLICE_ROWS", 1)
    monkeypatch.setattr(deleting, "FIRST_SLICE_ROWS", 1)
    (job,) = node.create(due_ms=START_MS + MINUTE_MS)
    for _ in range(4):
        node.do(command_pb2.TriggerJob(job=job, ignore_overlap=True))
    node.do(delete(job))
    while node.machine.next_deadline_ms() is not None:
        node.tick()
    assert left(node) == {}
    assert [key for key, _ in node.table("meta") if key.startswith(meta_keys.META_TRACKED)] == []


def test_a_finished_job_is_deleted_despite_a_retry_deep_in_its_history(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.state.rules.executions.unfinished.MAX_EXECUTIONS", 1)
    session = node.open_session()
    first = node.run(session)
    node.fail(first.token, first.executions)
    node.do(command_pb2.TriggerJob(job=1, ignore_overlap=True))
    triggered = node.lease(session)
    node.ack(triggered.token, triggered.executions)
    assert node.do(delete(1)) == JobChanged(1)
    node.tick()
    assert left(node) == {}


def test_an_execution_of_a_deleted_job_may_end_with_any_outcome(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.state.rules.executions.unfinished.MAX_EXECUTIONS", 1)
    monkeypatch.setattr(deleting, "SLICE_ROWS", 1)
    monkeypatch.setattr(deleting, "FIRST_SLICE_ROWS", 1)
    session = node.open_session(ttl_ms=60 * MINUTE_MS)
    (job,) = node.create(every_ms=MINUTE_MS, overlap=ALLOW, pause_after_failures=1)
    for _ in range(3):
        node.fire()
        node.advance(MINUTE_MS)
    leased = node.lease(session)
    node.ack(leased.token, leased.executions[2:])
    node.do(delete(job))
    node.fail(leased.token, leased.executions[:1], permanent=True)
    node.ack(leased.token, leased.executions[1:2])
    while left(node):
        node.tick()
    assert node.machine.counters.dead_letters == 0


def test_a_replay_of_a_deleted_jobs_dead_letter_starts_nothing(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deleting, "SLICE_ROWS", 0)
    monkeypatch.setattr(deleting, "FIRST_SLICE_ROWS", 0)
    session = node.open_session()
    leased = node.run(session)
    node.fail(leased.token, leased.executions, permanent=True)
    node.do(delete(1))
    assert len(node.table("executions")) == 1
    before = node.dump()
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(1)))
    assert node.dump() == before
    monkeypatch.setattr(deleting, "SLICE_ROWS", 500)
    node.tick()
    node.tick()
    assert left(node) == {}
    assert node.now_ms == START_MS
