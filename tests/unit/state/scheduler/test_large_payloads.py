"""Large payloads go only to the sessions that accept them, and hold up no other execution."""

import random
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.results import Done
from tests.soak import seeds
from tests.unit.state.support.job_keys import send
from tests.unit.state.support.machines import QUEUE, Node, cancel_command, replayed

SMALL, LARGE = bytes(SMALL_PAYLOAD_MAX_BYTES), bytes(SMALL_PAYLOAD_MAX_BYTES + 1)


def open_accepting(node: Node) -> int:
    session = node.open_session()
    node.want(Done, command_pb2.NameHandlers(session=session, accepts_large_payloads=True))
    return session


def test_sizes_do_not_change_the_order_for_workers_that_accept_all(node: Node) -> None:
    jobs, session = node.create(4, payloads=[LARGE, LARGE, SMALL, LARGE]), open_accepting(node)
    node.fire()
    assert [node.lease(session, 1).jobs[0] for _ in jobs] == jobs


def test_a_small_replacement_of_a_large_payload_goes_to_any_worker(node: Node) -> None:
    job, session = send(node, LARGE), node.open_session()
    node.fire()
    assert not node.lease(session).jobs
    assert not node.machine.leasable(QUEUE, node.machine.handlers_of(session))
    assert send(node, SMALL) == job
    assert node.lease(session).jobs == (job,)


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 39, first=1))
def test_any_mix_of_sizes_and_workers_runs_each_job(node: Node, tmp_path: Path, seed: int) -> None:
    rng, earlier, accepting = random.Random(seed), node.open_session(), open_accepting(node)
    waiting: dict[int, bytes] = {}
    keyed: list[int] = []
    for _ in range(40):
        payloads = rng.choices([b"a", LARGE], k=2)
        settings = rng.choice([{}, {"tenant": "t"}, {"concurrency_key": "k", "concurrency_limit": 1}])
        waiting.update(zip(jobs := node.create(2, payloads=payloads, **settings), payloads, strict=True))
        keyed = [job for job in keyed + jobs * ("concurrency_key" in settings) if job in waiting]
        node.fire()
        session = rng.choice([earlier, earlier, accepting])
        leased = node.lease(session, rng.randint(1, 4), payload_bytes_limit=len(LARGE))
        assert session == accepting or LARGE not in leased.payloads
        assert leased.jobs or (session == earlier and b"a" not in map(waiting.get, waiting.keys() - keyed[1:]))
        if rng.random() < 0.3:
            node.release(leased.token, leased.executions)
        else:
            node.ack(leased.token, leased.executions)
            assert [waiting.pop(job) for job in leased.jobs] == [*leased.payloads]
        if waiting and rng.random() < 0.2:
            node.do(cancel_command(job := rng.choice([*waiting])))
            del waiting[job]
        if rng.random() < 0.2:
            node.machine.commit()
            node.reopen()
    node.check()
    while (leased := node.lease(accepting)).jobs:
        node.ack(leased.token, leased.executions)
        assert [waiting.pop(job) for job in leased.jobs] == [*leased.payloads]
    assert not waiting
    replica = replayed(node, tmp_path / "replica")
    assert replica.dump() == node.dump()
    replica.store.close()
