"""A worker with a streak of failures gets only probes, and is blamed only once the others have succeeded meanwhile."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.jitter import mix64
from raftsched.model.limits import HOUR_MS
from raftsched.model.retry import LAST_ATTEMPT_CLASS
from raftsched.state.results import CircuitsClosed
from tests.unit.state.rules.circuits.fleet import Fleet, Worker, always, never
from tests.unit.state.support.machines import QUEUE


def eject(fleet: Fleet, **settings: Any) -> Worker:
    """Adds a healthy and a broken worker and a backlog, and returns the broken worker once it is ejected."""
    fleet.add(slots=4)
    broken = fleet.add(always)
    fleet.send(400, **settings)
    fleet.run(1, lambda: fleet.ejected)
    assert fleet.ejected == {broken.session}
    return broken


@pytest.mark.parametrize(("healthy", "broken", "nodes", "tenants"), [(2, 1, 1, 1), (2, 2, 3, 1), (1, 1, 1, 200)])
def test_broken_workers_get_only_probes_and_slow_nobody(
    fleet: Fleet, healthy: int, broken: int, nodes: int, tenants: int
) -> None:
    fleet.nodes = nodes
    for _ in range(healthy):
        fleet.add()
    bad = [fleet.add(always) for _ in range(broken)]
    fleet.send(400, tenants=[f"t{number}" for number in range(tenants)])
    fleet.run(9.1)
    assert fleet.ever_ejected == fleet.blamed == {one.session for one in bad}
    assert max(len(fleet.starts_on(one)) for one in bad) <= 20
    assert (fleet.dead, fleet.succeeded[""], fleet.ever_open) == (0, healthy * 8 * 18, False)


def test_a_broken_majority_kills_no_job_that_can_be_retried(fleet: Fleet) -> None:
    fleet.add()
    for _ in range(4):
        fleet.add(always, slots=50)
    fleet.send(220, max_attempts=2)
    fleet.run(20, lambda: fleet.succeeded[""] == 220)
    assert (fleet.succeeded[""], fleet.ever_open) == (220, False)


def test_a_proven_worker_gets_a_first_attempt_every_30_s_until_one_succeeds(fleet: Fleet) -> None:
    broken = eject(fleet)
    fleet.run(6.5)
    assert (fleet.blamed, len(fleet.starts_on(broken))) == ({broken.session}, 8 + 3)
    fleet.step_ms = 500
    fleet.run(27)
    assert len(fleet.starts_on(broken)) == 8 + 3
    broken.fails = never
    fleet.run(4)
    assert (fleet.starts_on(broken)[8 + 3].number, fleet.ejected) == (1, set())


@pytest.mark.parametrize("failure", [{"permanent": True}, {"permanent": True, "error_classes": [LAST_ATTEMPT_CLASS]}])
def test_a_stale_worker_kills_few_jobs_of_a_trickle(fleet: Fleet, failure: dict[str, Any]) -> None:
    fleet.failure, fleet.run_ms, fleet.step_ms = failure, 3_000, 1_000
    stale = fleet.add(always)
    fleet.add(), fleet.add()
    for _ in range(60):
        fleet.send(1)
        fleet.run(1)
    assert (fleet.dead <= 9, fleet.blamed) == (True, {stale.session})


@pytest.mark.parametrize("fifo", [False, True])
def test_bad_jobs_on_the_only_free_worker_delay_good_ones_briefly_and_blame_nobody(fleet: Fleet, fifo: bool) -> None:
    fleet.add_busy()
    free = fleet.add(slots=2)
    fleet.send(30, "bad", fifo=fifo)
    fleet.run(1)
    assert fleet.ejected == {free.session}
    fleet.send(3, "good", fifo=fifo)
    fleet.run(15, lambda: fleet.succeeded["good"] == 3)
    assert (fleet.succeeded["good"], fleet.ever_blamed) == (3, set())


def test_the_retries_after_a_brief_fault_do_not_wait_for_a_busy_peer(fleet: Fleet) -> None:
    fleet.add_busy()
    free = fleet.add(always)
    fleet.send(6)
    fleet.run(0.5)
    assert fleet.ejected == {free.session}
    free.fails = never
    fleet.run(5)
    assert fleet.succeeded[""] == 6


def test_last_retries_wait_for_a_busy_peer_until_the_streak_expires(fleet: Fleet) -> None:
    fleet.add_busy()
    broken = fleet.add(always)
    fleet.send(6)
    fleet.run(20)
    assert (len(fleet.starts_on(broken)), fleet.dead, fleet.ever_blamed) == (12, 0, set())
    broken.fails = never
    fleet.skip(600_000)
    fleet.run(2)
    assert fleet.succeeded[""] == 6


def test_one_failing_schedule_blames_no_worker(fleet: Fleet) -> None:
    fleet.add(), fleet.add()
    fleet.send(1, "bad", every_ms=1_000, initial_backoff_ms=100)
    fleet.send(6, "good", every_ms=1_000)
    fleet.step_ms = 250
    fleet.run(20)
    assert not fleet.ever_blamed


def test_a_handler_that_is_flaky_everywhere_blames_nobody(fleet: Fleet) -> None:
    fleet.add(slots=1), fleet.add(slots=1)
    fleet.fails = lambda attempt: mix64(attempt.token + attempt.execution) % 3 > 0
    fleet.send(300, max_attempts=20)
    fleet.run(15)
    assert (bool(fleet.ever_ejected), fleet.ever_blamed) == (True, set())


def test_an_outage_leaves_nobody_ejected_and_its_end_frees_all_workers_at_once(fleet: Fleet) -> None:
    for slots in (2, 8, 30):
        fleet.add(slots=slots)
    fleet.fails = always
    fleet.send(300)
    fleet.run(3)
    assert (fleet.ejected, len(fleet.open)) == (set(), 1)
    fleet.fails = never
    fleet.run(2, lambda: not fleet.open)
    fleet.run(0.1)
    assert sum(len(worker.running) for worker in fleet.workers) == 40


def test_ejected_workers_leave_the_probes_of_a_paced_handler_to_a_healthy_one(fleet: Fleet) -> None:
    for _ in range(3):
        fleet.add(always, slots=50)
    fleet.send(300)
    fleet.run(1)
    fleet.add(slots=1)
    fleet.run(8, lambda: fleet.succeeded)
    assert not fleet.open


def test_a_probe_that_keeps_running_ends_the_ejection(fleet: Fleet) -> None:
    broken = eject(fleet)
    broken.fails, fleet.run_ms = never, HOUR_MS
    fleet.run(6)
    assert len(broken.running) == 8


def test_a_worker_keeps_the_handlers_that_work_and_the_queues_that_only_it_serves(fleet: Fleet) -> None:
    fleet.add_busy()
    fleet.add(lambda attempt: not attempt.tag, queues=[QUEUE, "own"])
    fleet.send(20)
    fleet.run(0.5)
    fleet.send(4, "good", handler="other")
    fleet.send(4, "good", queue="own")
    fleet.run(1)
    assert (len(fleet.ejected), fleet.succeeded["good"]) == (1, 8)


def test_an_ejection_ends_when_the_last_peer_leaves(fleet: Fleet) -> None:
    eject(fleet)
    fleet.stop(fleet.workers[0])
    fleet.run(1)
    assert not fleet.ejected


@pytest.mark.parametrize("subject", [{"worker": "w1"}, {"handler": "mail"}, {"queue": QUEUE}])
def test_a_command_ends_an_ejection(fleet: Fleet, subject: dict[str, str]) -> None:
    broken = eject(fleet)
    broken.fails = never
    assert fleet.node.do(command_pb2.CloseCircuits(worker="w0")) == CircuitsClosed(0)
    assert fleet.node.do(command_pb2.CloseCircuits(**subject)) == CircuitsClosed(1)
    fleet.run(0.1)
    assert len(broken.running) == 8


def test_a_limit_switches_ejections_off(fleet: Fleet) -> None:
    eject(fleet)
    fleet.put_limit("mail", ignore_streaks=True)
    fleet.run(0.5)
    assert not fleet.ejected


def test_snoozes_eject_nobody(fleet: Fleet) -> None:
    fleet.failure = {"snooze": True, "retry_after_ms": 1_000}
    fleet.add(), fleet.add(always)
    fleet.send(100)
    fleet.run(1)
    assert not fleet.ever_ejected


def test_a_rewind_of_the_clock_does_not_delay_the_recovery(fleet: Fleet) -> None:
    broken = eject(fleet)
    fleet.node.rewind(HOUR_MS)
    broken.fails = never
    fleet.run(1.1)
    assert not fleet.ejected


def test_a_broken_worker_is_ejected_beside_long_jobs_with_bad_inputs(fleet: Fleet) -> None:
    fleet.run_ms = HOUR_MS
    fleet.add(slots=50), fleet.add(slots=50)
    broken = fleet.add(always, slots=50)
    fleet.failure = {"permanent": True}
    fleet.send(1_000, payloads=[b"good" if number % 6 else b"bad" for number in range(1_000)])
    fleet.run(5)
    assert (fleet.ejected, fleet.ever_blamed) == ({broken.session}, set())
    assert len(fleet.starts_on(broken)) <= 300


def test_rare_successes_do_not_protect_a_broken_worker(fleet: Fleet) -> None:
    fleet.add(), fleet.add()
    broken = fleet.add(lambda _: len(fleet.starts_on(broken)) % 15 != 0)
    fleet.send(1_000, max_attempts=1)
    fleet.run(15)
    assert 0 < fleet.dead <= 50


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_backlog_that_nobody_can_start_gives_an_ejected_worker_no_retries_beside_an_idle_one(
    fleet: Fleet, nodes: int
) -> None:
    fleet.nodes = nodes
    broken = fleet.add(always)
    fleet.add()
    fleet.send(1, "stuck", handler="unknown")
    fleet.send(12, max_attempts=1)
    fleet.run(5)
    assert (fleet.ejected, fleet.blamed) == ({broken.session}, set())
    fleet.send(1, "good", max_attempts=10, initial_backoff_ms=3_000, max_backoff_ms=3_000)
    fleet.run(5)
    assert fleet.succeeded["good"] == 1
