"""Rounds on a real state machine: when they begin, what they merge, and which result each worker gets."""

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch.lease_planner import RETRIES_AT_ONCE
from raftsched.dispatch.load import OVERLOADED_AFTER_S, REMEMBERED_S, Load
from raftsched.dispatch.merging import MERGED_AT_ONCE
from raftsched.dispatch.ports import Proposal
from raftsched.dispatch.rounds import LONGEST_WAIT_S
from raftsched.dispatch.urgency import urgency_of
from raftsched.dispatch.worker_messages import release_command, renew_command, started_command
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.errors import InvalidField
from raftsched.raft.command_queue import Urgency
from raftsched.state.results import Acknowledged, JobsCreated, KeysChanged, Leased, Rejected, Result
from raftsched.v1 import job_pb2, limit_pb2, worker_pb2
from tests.soak import seeds
from tests.unit.dispatch.round_support import Setup
from tests.unit.state.support import key_writes
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import QUEUE, Node, ack_command, create_command


@pytest.fixture
def setup(tmp_path: Path) -> Iterator[Setup]:
    node = Node(tmp_path)
    with closing(node.machine):
        yield Setup(node)
        node.check()


def heartbeat(session: int, *tokens: int) -> Command:
    return renew_command(session, worker_pb2.Heartbeat(held_tokens=tokens), 5_000)


def outcome(result: Result) -> object:
    if isinstance(result, KeysChanged):
        return [*map(outcome, result.results)]
    if isinstance(result, Acknowledged):
        return sorted(result.stale)
    return type(result.error) if isinstance(result, Rejected) else result


def any_command(rng: random.Random, leased: Leased) -> Command:
    """Returns a command that may be stale, or name executions that another one names."""
    token, executions = leased.token + 1_000 * (rng.random() < 0.2), rng.sample(list(leased.executions), 2)
    leases = [{"token": token, "execution_ids": executions}]
    key = {"namespace": "default", "key": str(rng.random()), "token": token}
    claims = [key | {"execution": executions[0], "keep_ms": 60_000}] * rng.randrange(3)
    return rng.choice(
        [
            Command(fail={"failures": [{"token": token, "execution": one, "error": "no"} for one in executions]}),
            Command(ack=ack_command(token, executions)),
            started_command(worker_pb2.Started(leases=leases, started_ms=rng.randrange(1, 3)))[0],
            release_command(worker_pb2.Release(leases=leases))[0],
            Command(change_keys={"claims": claims, "completions": [key] * rng.randrange(3)}),
        ]
    )


@pytest.mark.parametrize("seed", seeds(1, 3))
def test_merged_commands_have_the_results_of_single_ones(tmp_path: Path, seed: int) -> None:
    rng, singly, merging = random.Random(seed), Node(tmp_path / "a"), Node(tmp_path / "b")
    with closing(singly.machine), closing(merging.machine):
        leases, _ = ([node.run(node.open_session(), 40) for _ in range(5)] for node in (singly, merging))
        commands, setup = [any_command(rng, rng.choice(leases)) for _ in range(60)], Setup(merging)
        results = [setup.add(command, 2) for command in commands]
        assert len(setup.run()) < 20
        for at in sorted(range(60), key=lambda at: [*MERGED_AT_ONCE].index(commands[at].WhichOneof("op"))):
            assert [*map(outcome, results[at])] == [outcome(singly.do(commands[at]))]
        assert [*map(merging.state_of, range(1, 201))] == [*map(singly.state_of, range(1, 201))]
        merging.check()


def test_the_key_writes_of_many_callers_share_a_command_unless_one_is_invalid(setup: Setup) -> None:
    def join(number: int, key: str = "") -> list[Result]:
        return setup.add(Command(write_keys=key_writes.command(key_writes.write("PUT", key or str(number), "s"))))

    results = [*map(join, range(100))]
    assert setup.run() == ["write_keys"]
    assert [result.sets[0].member_count for (result,) in results] == [*range(1, 101)]
    bad, good = join(0, "1@2/step/a"), join(100)
    setup.run()
    assert (bad[0].error.field, good[0].sets[0].member_count) == ("writes[0].key", 101)


def test_a_round_has_one_command_for_each_operation_and_responds_at_its_end(setup: Setup) -> None:
    setup.node.create(200)
    setup.node.fire()
    setup.connect(50, 2)
    assert setup.run() == ["lease_many"]
    for leased in setup.granted:
        setup.add(heartbeat(leased.session, leased.token))
        confirmed = setup.add(Command(ack=ack_command(leased.token, leased.executions), session=leased.session), 2)
        setup.rounds.planner.credit(leased.session, 4)
    setup.clock.now_s += 0.001
    setup.rounds.poll()
    assert ([setup.apply_one(), setup.apply_one()], confirmed) == (["ack", "renew"], [])
    assert (setup.apply_one(), confirmed, len(setup.granted)) == ("lease_many", [Acknowledged([])], 100)


def test_a_restricted_worker_cannot_report_on_the_lease_of_another(setup: Setup) -> None:
    own, other = (setup.node.run(setup.node.open_session()) for _ in range(2))
    results = [
        setup.add(Command(ack=ack_command(one.token, one.executions), session=own.session)) for one in (own, other)
    ]
    setup.run()
    assert results == [[Acknowledged([])], [Acknowledged([*other.executions])]]


def test_an_invalid_report_fails_alone(setup: Setup) -> None:
    leased = setup.node.run(setup.node.open_session(), 3)
    results = [setup.add(Command(ack=ack_command(leased.token, [n], 2**62 if n == 2 else 5))) for n in (1, 2, 3)]
    setup.run()
    assert [outcome(result) for (result,) in results] == [[], InvalidField, []]


def test_merged_commands_are_bounded_and_a_goodbye_follows_the_reports(setup: Setup) -> None:
    setup.add(Command(close_session={"session": 1}))
    for _ in range(3):
        setup.add(Command(ack={}), MERGED_AT_ONCE["ack"] // 2)
        setup.add(Command(keep_notes={"notes": [{"output": "x" * 8_000}] * 50}), 50)
    assert setup.run() == ["keep_notes", "keep_notes", "ack", "ack", "close_session"]


def test_heartbeats_overtake_a_lost_round_with_grace_but_leases_do_not(setup: Setup) -> None:
    setup.node.create(10)
    setup.node.fire()
    setup.connect(1, 2)
    setup.rounds.poll()
    setup.connect(1, 2)
    setup.add(heartbeat(1))
    assert setup.rounds.poll() == LONGEST_WAIT_S
    setup.clock.now_s += LONGEST_WAIT_S
    setup.rounds.poll()
    assert setup.submitted.kinds() == ["lease_many", "renew"]
    assert setup.submitted.commands[1].renew.grant_timeout_ms == 6_000
    # On a slow network, some round of heartbeats is always in flight. That must not stop the leases.
    setup.apply_one()
    assert setup.run() == ["renew", "lease_many"]


def test_the_heartbeats_of_a_fleet_wait_for_each_other_but_work_does_not(setup: Setup) -> None:
    setup.connect(108, 0)
    setup.add(heartbeat(1))
    setup.run()
    setup.add(heartbeat(2))
    assert setup.rounds.poll() == pytest.approx(0.06)
    assert (setup.rounds.wakes_for_work, setup.rounds.wakes_for_heartbeats) == (True, False)
    setup.add(Command(ack={}))
    setup.rounds.poll()
    assert setup.submitted.kinds() == ["ack", "renew"]


@pytest.mark.parametrize(
    ("delays_s", "apart_s", "is_overloaded"),
    [([0.375], 0.25, True), ([0.875, 0.875, 0.01], 0.25, False), ([0.375], 1, False)],
)
def test_only_a_standing_queue_is_an_overload(delays_s: list[float], apart_s: float, is_overloaded: bool) -> None:
    load, now_s = Load(), 0.0
    while now_s < 2 * OVERLOADED_AFTER_S:
        for delay_s in delays_s:
            now_s += apart_s
            load.round_ended(delay_s, 0, now_s)
    assert (load.is_overloaded(now_s), load.delay_ms(now_s)) == (is_overloaded, max(delays_s) * 1000)
    assert (load.is_overloaded(now_s + REMEMBERED_S), load.delay_ms(now_s + REMEMBERED_S + 1)) == (False, 0)


def test_a_long_interval_is_an_overload() -> None:
    load = Load()
    for number in range(50):
        load.round_ended(0.1, 1_200, (number + 1) / 10)
    assert load.is_overloaded(5.0)


@pytest.mark.parametrize(("lag_s", "served"), [(0.0, 8), (0.1, 1)])
def test_workers_without_exchanges_are_paced_by_their_leases(setup: Setup, lag_s: float, served: int) -> None:
    setup.node.create(1_000)
    setup.node.fire()
    setup.connect(20, 16, uses_exchanges=False)
    setup.connect(2, 16)
    setup.rounds.pacing.loop_lag_s = lag_s
    setup.run()
    assert [leased.session for leased in setup.granted] == [*range(1, served + 1), 21, 22]
    setup.run()
    assert setup.granted[-1].session == 2 * served


@pytest.mark.suite("long")
def test_groups_under_concurrency_limits_share_a_round_and_serve_free_slots(setup: Setup) -> None:
    idle = set()
    for queue in "ab":
        setup.node.do(Command(put_limit={"scope": limit_pb2.LIMIT_SCOPE_QUEUE, "name": queue, "concurrency": 5}))
        setup.node.create(4_500, queue=queue)
        for prefetch in [1_000] * 9 + [0]:
            session = setup.node.open_session(queue)
            setup.rounds.planner.open(session, session, [queue], setup.granted.append)
            setup.rounds.planner.credit(session, 1_000, prefetch)
        idle.add(session)
        setup.node.fire(4_500)
    for _ in range(3):
        while setup.granted:
            leased = setup.granted.pop()
            setup.node.ack(leased.token, leased.executions)
        setup.run()
    assert {leased.session: len(leased.executions) for leased in setup.granted} == dict.fromkeys(idle, 5)


def test_no_group_prefetches_what_another_can_start(setup: Setup) -> None:
    for queues, credit, prefetch in (([QUEUE], 14, 10), ([QUEUE, "other"], 6, 0)):
        session = setup.node.open_session(*queues)
        setup.rounds.planner.open(session, session, queues, setup.granted.append)
        setup.rounds.planner.credit(session, credit, prefetch)
    setup.node.create(12)
    setup.node.fire()
    for _ in range(2):
        setup.run()
    assert [(leased.session, len(leased.executions)) for leased in setup.granted] == [(1, 4), (2, 6), (1, 2)]


def test_a_limited_tenant_with_many_queues_causes_few_empty_leases_and_runs_in_each(setup: Setup) -> None:
    node, queues = setup.node, [f"q{number}" for number in range(20)]
    node.do(Command(put_limit={"scope": limit_pb2.LIMIT_SCOPE_TENANT, "name": "t", "concurrency": 1}))
    for queue in queues:
        node.create(3, queue=queue, tenant="t")
        session = node.open_session()
        setup.rounds.planner.open(session, session, [queue], setup.granted.append)
        setup.rounds.planner.credit(session, 10)
    node.fire()
    commands = []
    for _ in queues:
        commands.append(len(setup.run()))
        node.do(ack_command(setup.granted[-1].token, setup.granted[-1].executions))
    assert max(commands[1:5]) <= RETRIES_AT_ONCE + 1
    assert len({leased.session for leased in setup.granted}) == len(queues)


def test_single_creates_are_written_fired_and_leased_by_one_round(setup: Setup) -> None:
    setup.connect(5, 20)
    creates = [create_command(key=str(number), names=[f"n{number % 99}"]) for number in range(100)]
    results = [setup.add(Command(create_jobs=create)) for create in creates]
    assert setup.run() == ["create_many", "lease_many"]
    assert [type(result) for (result,) in results] == [JobsCreated] * 99 + [Rejected]
    assert sum(len(leased.executions) for leased in setup.granted) == 99


def test_a_create_passes_the_round_in_flight_and_the_next_round_leases_its_job(setup: Setup) -> None:
    setup.connect(1, 2)
    setup.add(Command(ack={}))
    setup.rounds.poll()
    created = setup.add(Command(create_jobs=create_command(key="a")))
    setup.rounds.poll()
    assert setup.submitted.kinds() == ["ack", "create_many"]
    setup.apply_one()
    setup.rounds.poll()
    assert (setup.apply_one(), [*map(type, created)], setup.granted) == ("create_many", [JobsCreated], [])
    assert (setup.apply_one(), len(setup.granted)) == ("lease_many", 1)


def test_a_create_that_is_applied_before_the_next_round_is_not_expected_again(setup: Setup) -> None:
    setup.connect(5, 1)
    setup.add(Command(ack={}))
    setup.rounds.poll()
    setup.add(Command(create_jobs=create_command(key="a")))
    setup.rounds.poll()
    assert [setup.apply_one(), setup.apply_one()] == ["ack", "create_many"]
    setup.rounds.poll()
    assert [sum(share.limit for share in one.lease_many.shares) for one in setup.submitted.commands] == [1]


def test_no_part_of_split_creates_overtakes_an_earlier_part(setup: Setup) -> None:
    for if_running in (job_pb2.IF_RUNNING_SKIP, job_pb2.IF_RUNNING_QUEUE):
        setup.add(Command(create_jobs=send_command("k", key="a", if_running=if_running)), MERGED_AT_ONCE["create_many"])
    setup.rounds.poll()
    setup.add(Command(create_jobs=create_command(key="b")))
    setup.rounds.poll()
    assert [*map(urgency_of, setup.submitted.commands)] == [Urgency.ORDINARY, Urgency.ORDINARY, Urgency.URGENT]


def test_large_results_do_not_hold_up_leases(setup: Setup) -> None:
    setup.node.create(2)
    setup.node.fire()
    setup.connect(1, 2)
    setup.add(heartbeat(1))
    assert not setup.rounds.add(Proposal(Command(ack={"blocks": [{"results": [bytes(1 << 20)]}]}), 1, [].append))
    setup.rounds.poll()
    assert setup.submitted.kinds() == ["renew", "lease_many"]


def test_a_round_leases_less_after_a_slow_one(setup: Setup) -> None:
    setup.node.create(6_000)
    setup.node.fire(6_000)
    setup.connect(60, 100)
    setup.rounds.pacing.entry_s = 10.0
    for total in (4_000, 5_000):
        setup.run()
        assert total - 100 < sum(len(leased.executions) for leased in setup.granted) <= total
