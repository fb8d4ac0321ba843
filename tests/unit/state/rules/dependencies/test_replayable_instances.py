"""An instance stays beyond the bound for as long as a replay may need it, and no longer."""

import random
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.dag import Rule
from raftsched.node.conversion.archive import sealed_module
from raftsched.state.rules.dependencies import instances, kept_instances, work_queue
from raftsched.state.rules.replacement import upstream_successors
from raftsched.store import id_columns, keys
from raftsched.store.jobs.dependency_rows import Instance, Kept, Place
from raftsched.v1 import execution_pb2, job_pb2
from tests.soak import seeds
from tests.unit.state.support import retention
from tests.unit.state.support.graphs import ALL_SUCCESS, NONE_FAILED, Graph
from tests.unit.state.support.machines import DEAD_LETTER, MINUTE_MS, Node, replayed
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.series import kept, next_minute, pause, recurring, skipped, tick

BOUND, TICKS = 3, 8


@pytest.fixture(autouse=True)
def _low_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", BOUND)


@pytest.fixture
def world(node: Node) -> Graph:
    return Graph(node)


def chain(world: Graph, length: int) -> list[int]:
    root = recurring(world)
    return [root, *world.create([[], *[[at] for at in range(length - 2)]], outside={0: [root]})]


def outage(world: Graph, succeeding: Sequence[int], failing: int) -> list[int]:
    """Makes a job fail at every tick, and returns its dead letters."""
    dead = []
    for _ in range(TICKS):
        next_minute(world)
        for job in succeeding:
            world.finish(job)
        dead.append(world.finish(failing, fail=True))
    return dead


def replay(world: Graph, dead: Sequence[int]) -> None:
    world.node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids(dead)))


def discard(world: Graph, dead: Sequence[int]) -> None:
    world.node.do(command_pb2.DiscardDeadLetters(executions=id_columns.pack_ids(dead)))


def minutes_of(world: Graph, executions: Sequence[int]) -> list[int]:
    return [world.node.execution(one).scheduled_for_ms // MINUTE_MS for one in executions]


def aside(world: Graph, job: int) -> int:
    """Returns the number of instances that are set aside.

    Also verifies the stored count and the ASIDE and LATE lists.
    """
    packed_job, table = keys.pack_id(job), dict(world.node.table("waits"))
    own = {key[keys.ID_BYTES :]: value for key, value in table.items() if key.startswith(packed_job)}
    counted = Kept.unpack(own.pop(keys.LAST_ID, Kept().pack())).count
    found = {at: Instance.unpack(value) for at, value in own.items() if len(at) == keys.ID_BYTES and any(at)}
    listed = {
        keys.instance_list(b"", one.place) + at
        for at, one in found.items()
        if one.place == Place.LATE or (one.place == Place.ASIDE and one.is_unstarted)
    }
    assert {key for key in own if key.startswith(keys.LAST_ID)} == listed
    assert counted == sum(one.place != Place.ASIDE for one in found.values())
    return len(found) - counted


def test_old_replays_get_their_results_and_bring_back_the_steps_behind(world: Graph) -> None:
    root, failing, *behind = chain(world, 4)
    dead = outage(world, [root], failing)
    minutes, results = minutes_of(world, dead), retention.kept(world.node)[::2]
    world.node.advance(10)
    world.node.reclaim_all(age_ms=1)
    assert set(results) <= set(retention.kept(world.node))
    replay(world, dead)
    leased = world.node.lease(world.session)
    assert [upstream.execution for _, (upstream,) in leased.upstreams] == results
    world.node.ack(leased.token, leased.executions)
    # New ticks arrive while the last step waits for its upstream.
    minutes += [tick(world, root) for _ in range(BOUND + 1)]
    world.run_all()
    assert [sorted(world.times(job)) for job in behind] == [minutes, minutes]
    assert not any(kept(world, job) or aside(world, job) or skipped(world, job) for job in (failing, *behind))
    world.node.check()


def test_a_replay_that_fails_can_be_replayed_after_retention(world: Graph) -> None:
    root, *behind = chain(world, 3)
    dead = outage(world, [], root)
    minutes = minutes_of(world, dead)
    replay(world, dead)
    again = [world.finish(root, fail=True) for _ in dead]
    world.node.advance(10)
    world.node.reclaim_all(age_ms=1)
    assert retention.kept(world.node) == again
    replay(world, again)
    world.run_all()
    assert [world.times(job) for job in behind] == [minutes, minutes]


def _cancel_replays(world: Graph, dead: Sequence[int]) -> None:
    replay(world, dead)
    for one in dead:
        world.node.do(command_pb2.CancelExecution(execution=world.node.execution(one).replayed_as))


def _cancel_job(world: Graph, dead: Sequence[int]) -> None:
    world.node.do(command_pb2.CancelJob(job=world.node.execution(dead[0]).job))


def _delete_job(world: Graph, dead: Sequence[int]) -> None:
    world.node.do(command_pb2.DeleteJob(job=world.node.execution(dead[0]).job))


@pytest.mark.parametrize("failing", [0, 1])
@pytest.mark.parametrize("give_up", [discard, _cancel_replays, _cancel_job, _delete_job])
def test_old_instances_are_dropped_once_no_replay_is_possible(
    world: Graph, give_up: Callable[[Graph, Sequence[int]], None], failing: int
) -> None:
    jobs = chain(world, 4)
    dead = outage(world, jobs[:failing], jobs[failing])
    assert [aside(world, job) for job in jobs[1:]] == [TICKS - BOUND] * 3
    give_up(world, dead)
    world.drain()
    # A cancelled job keeps its instance rows until it is deleted.
    live = jobs[failing + 1 :] if give_up is _cancel_job else jobs[1:]
    assert not any(aside(world, job) for job in live)


def test_an_instance_stays_for_the_last_of_its_dead_letters(world: Graph) -> None:
    first, second = recurring(world), recurring(world)
    (join,) = world.create([[]], outside={0: [first, second]})
    dead = []
    for _ in range(TICKS):
        next_minute(world)
        dead += [world.finish(first, fail=True), world.finish(second, fail=True)]
    discard(world, dead[::2])
    assert aside(world, join) == TICKS - BOUND
    discard(world, dead[1:2])
    assert aside(world, join) == TICKS - BOUND - 1


def test_dead_letters_do_not_count_towards_the_bound(world: Graph) -> None:
    first, second = recurring(world), recurring(world)
    (join,) = world.create([[]], outside={0: [first, second]})
    outage(world, [first], second)
    minutes = [tick(world, first) for _ in range(BOUND + 2)]
    assert (kept(world, join), aside(world, join)) == (TICKS + BOUND, TICKS)
    world.run_all()
    assert world.times(join) == minutes[-BOUND:]


def test_a_revived_instance_that_merely_waits_counts_again(world: Graph) -> None:
    root, absent = recurring(world), world.node.create(every_ms=MINUTE_MS, due_ms=2 * world.node.now_ms)[0]
    (join,) = world.create([[]], outside={0: [root, absent]})
    replay(world, outage(world, [], root))
    world.run_all()
    assert aside(world, join) == 0
    tick(world, root)
    assert (kept(world, join), aside(world, join)) == (BOUND, 0)
    assert len(skipped(world, join)) == TICKS + 1 - BOUND


def test_the_dead_letter_of_a_one_off_keeps_no_more_than_the_bound(world: Graph) -> None:
    root, (once,) = recurring(world), world.node.create(max_attempts=1)
    (join,) = world.create([[]], outside={0: [root, once]})
    dead = world.finish(once, fail=True)
    minutes = [tick(world, root) for _ in range(TICKS)]
    replay(world, [dead])
    world.run_all()
    assert world.times(join) == minutes[-BOUND:]


def test_ticks_that_come_late_among_old_instances_are_bounded(world: Graph) -> None:
    root, absent = recurring(world), world.node.create(every_ms=MINUTE_MS, due_ms=2 * world.node.now_ms)[0]
    (join,) = world.create([[]], outside={0: [root, absent]})
    for _ in range(TICKS):
        next_minute(world)
    slow, world.held = world.held, {}
    outage(world, [], root)
    for execution, token in slow.items():
        world.node.ack(token, [execution])
    assert kept(world, join) - aside(world, join) == BOUND
    assert kept(world, join) == TICKS + 1


def test_a_replacement_finds_old_unstarted_instances_without_reading_the_others(world: Graph) -> None:
    root, _, last = chain(world, 3)
    dead = outage(world, [], root)
    replay(world, dead[:1])
    world.finish(root)
    context, packed_job = world.node.machine._context, keys.pack_id(last)
    assert len(kept_instances.live_times_ms(context, packed_job)) == BOUND + 1
    assert list(upstream_successors.unstarted(context, packed_job)) == [world.node.execution(dead[0]).scheduled_for_ms]


@pytest.fixture
def _small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instances, "INSTANCES_AT_ONCE", 2)
    monkeypatch.setattr(work_queue, "MAX_UNITS", 2)
    monkeypatch.setattr(kept_instances, "KEPT_INSTANCES_MAX", TICKS)


@pytest.mark.usefixtures("_small_steps")
@pytest.mark.parametrize("event", ["ended", "gone", "excluded"])
def test_an_event_for_all_instances_is_applied_in_steps(world: Graph, tmp_path: Path, event: str) -> None:
    node, root = world.node, recurring(world)
    every_ms = 0 if event == "ended" else MINUTE_MS
    (other,) = node.create(every_ms=every_ms, due_ms=node.now_ms + MINUTE_MS, catch_up=job_pb2.CATCH_UP_POLICY_NONE)
    joins = world.create([[], []], outside={0: [root, other], 1: [root, other]}, rules={0: NONE_FAILED, 1: NONE_FAILED})
    pause(world, other)
    minutes = [tick(world, root) for _ in range(TICKS)]
    node.advance(MINUTE_MS // 2)
    node.do(command_pb2.CancelJob(job=other) if event == "gone" else command_pb2.ResumeJob(job=other))
    if event == "ended":
        world.finish(other)
    node.fire()
    started = 0
    while True:
        before, started = started, sum(map(world.fired, joins))
        assert started - before <= 4
        if not world.work():
            break
        node.machine.commit()
        node.reopen()
        node.tick()
    assert [world.times(join) for join in joins] == [minutes, minutes]
    with closing(replayed(node, tmp_path / "other").machine) as machine:
        assert machine.digest == node.machine.digest


@pytest.mark.usefixtures("_small_steps")
def test_results_stay_while_the_replay_of_a_one_off_reaches_the_instances(world: Graph) -> None:
    root, (once,) = recurring(world), world.node.create(max_attempts=1)
    world.create([[]], outside={0: [root, once]})
    dead = world.finish(once, fail=True)
    for _ in range(TICKS):
        tick(world, root)
    results = retention.kept(world.node)[1:]
    replay(world, [dead])
    world.finish(once)
    world.node.advance(10)
    world.node.reclaim_all(age_ms=1)
    assert set(results) <= set(retention.kept(world.node))


def test_instances_that_an_earlier_release_wrote_get_their_places(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sealed_module("state.rules.dependencies.kept_instances"), "KEPT_INSTANCES_MAX", BOUND)
    world = Graph(old := SealedNode(tmp_path, 2))
    root, below = chain(world, 2)
    tick(world, root)
    (passed,) = world.take()[below]
    token = world.held.pop(passed)
    dead = [passed, *outage(world, [root], below)[1 - BOUND :]]
    old.fail(token, [passed])
    with old.converted() as world.node:
        assert kept(world, below) == BOUND
        outage(world, [root], below)
        assert aside(world, below) == TICKS
        discard(world, dead)
        assert aside(world, below) == TICKS - BOUND


def _dead_letters(world: Graph, jobs: Sequence[int]) -> list[int]:
    found = {one: world.node.execution(one) for one in retention.kept(world.node)}
    waiting = [one for one, row in found.items() if row.status == DEAD_LETTER and not row.replayed_as]
    return [one for one in waiting if found[one].job in jobs]


@pytest.mark.parametrize("seed", seeds(1, 3))
def test_any_graph_runs_every_tick_that_is_replayed_and_keeps_no_others(world: Graph, seed: int) -> None:
    chance, node = random.Random(seed), world.node
    upstreams = [chance.sample(range(at), chance.randint(at > 1, min(at, 2))) for at in range(6)]
    # An error step does not run for every tick.
    met_by_successes = [rule for rule in Rule if rule != Rule.ANY_FAILED]
    rules = {at: chance.choice((ALL_SUCCESS, *met_by_successes)) for at in range(6)}
    jobs, given_up = world.create(upstreams, rules=rules, every_ms=MINUTE_MS), set()
    minutes = []
    for _ in range(12):
        minutes.append(node.now_ms // MINUTE_MS)
        while world.take():
            by_end: dict[tuple[int, bool], list[int]] = {}
            for execution, token in world.held.items():
                by_end.setdefault((token, chance.random() < 0.4), []).append(execution)
            world.held.clear()
            for (token, fails), executions in by_end.items():
                (node.fail if fails else node.ack)(token, executions)
        node.advance(MINUTE_MS)
        for one in _dead_letters(world, jobs):
            if (luck := chance.random()) < 0.05:
                given_up.update(minutes_of(world, [one]))
                chance.choice((discard, _cancel_replays))(world, [one])
            elif luck < 0.15:
                replay(world, [one])
    minutes.append(node.now_ms // MINUTE_MS)
    world.run_all()
    if dead := _dead_letters(world, jobs):
        replay(world, dead)
    world.run_all()
    for job, above in zip(jobs, upstreams, strict=True):
        first_runs = [row for row in node.executions_of(job) if row.cause != execution_pb2.EXECUTION_CAUSE_REPLAY]
        ran = sorted(row.scheduled_for_ms // MINUTE_MS for row in first_runs)
        assert [minute for minute in ran if minute not in given_up] == sorted(set(minutes) - given_up)
        assert len(set(ran)) == len(ran)
        assert not above or aside(world, job) == 0
    node.check()
