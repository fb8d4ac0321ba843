"""Each request of a CreateMany has the result, the trace and the audit record that it would have had alone."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.internal.v1.command_pb2 import Command, CreateJobs, CreateMany, Entry
from raftsched.model.errors import InvalidField, NameTaken
from raftsched.state.commands.create_many import request_of
from raftsched.state.queries.audit import RecordFilter, list_records
from raftsched.state.queries.jobs import get_job
from raftsched.state.results import CreatedEach, JobsCreated, KeyConflict, Rejected, Result
from raftsched.store import keys
from tests.soak import seeds
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import START_MS, Node, create_command


def many(*creates: CreateJobs) -> CreateMany:
    return CreateMany(requests=[request_of(Command(create_jobs=create)) for create in creates])


def any_request(rng: random.Random, slot: int) -> Command:
    """Returns a request that may repeat the id or the name of an earlier one with this slot."""
    settings = {
        "key": f"{slot} {rng.randrange(8)}",
        "fingerprint": bytes([rng.randrange(2)]) * 16,
        "payloads": [rng.randbytes(rng.randrange(3))],
        "labels": rng.choice([None, {"slot": str(slot)}]),
        "tenants": [rng.choice("ab")],
        "due_ms": START_MS + rng.randrange(2) * 5_000,
    }
    names = [rng.choice(["", f"n{slot}"])]
    dependent = create_command(dependency_rule=1, **settings)
    dependent.jobs[0].upstreams = keys.pack_id(rng.choice([1, 1_000_000]))
    create = rng.choice(
        [
            create_command(names=names, **settings),
            create_command(names=names, every_ms=rng.choice([5_000, 9_000]), **settings),
            create_command(ticks_ms=[START_MS + 60_000], **settings),
            send_command([rng.choice("xyz")], if_waiting=rng.choice([0, 2]), **settings),
            dependent,
        ]
    )
    create.delayed.extend([0] * (create is not dependent and not create.schedules and rng.random() < 0.5))
    record = {
        "action": "job.create",
        "namespace": "default",
        "name": create.jobs[0].name,
        "caller": {"name": str(slot)},
    }
    return Command(create_jobs=create, trace=rng.choice(["", f"trace {rng.random()}"]), audit=record)


def outcome(result: Result) -> object:
    if isinstance(result, Rejected):
        return type(result.error), str(result.error)
    if isinstance(result, KeyConflict):
        return [*result.job_ids]
    assert isinstance(result, JobsCreated)
    return [*result.job_ids], result.existed, any(result.merged)


def visible(node: Node) -> list[object]:
    found: list[object] = [node.table(name) for name in ("payloads", "traces", "idempotency", "job_keys", "edges")]
    view = node.machine.view()
    for job in range(node.machine.counters.jobs + 1):
        if record := job and get_job(view, job):
            found.append((record.profile, record.schedule, record.state, record.row.name, record.row.scheduled_for_ms))
        for audited in list_records(view, RecordFilter(job=job), limit=1_000).records:
            audited.id = 0
            found.append(audited)
    return found


@pytest.mark.parametrize("seed", seeds(2, 5))
def test_requests_together_have_the_effects_of_requests_alone(tmp_path: Path, seed: int) -> None:
    rng, alone, together = random.Random(seed), Node(tmp_path / "a"), Node(tmp_path / "b")
    with closing(alone.machine), closing(together.machine):
        assert alone.create() == together.create()
        for _ in range(8):
            requests = [any_request(rng, slot) for slot in range(rng.randint(1, 25))]
            expected = [alone.do(one) for one in requests]
            results = together.want(CreatedEach, CreateMany(requests=map(request_of, requests))).results
            assert [*map(outcome, results)] == [*map(outcome, expected)]
            assert alone.fire() == together.fire()
        assert visible(together) == visible(alone)
        together.check()


def test_the_first_request_with_an_id_or_a_name_wins(node: Node) -> None:
    first, named = create_command(key="a"), [create_command(key=key, names=["n"]) for key in "bc"]
    command = many(first, first, create_command(key="a", fingerprint=b"x" * 16), *named)
    *others, taken = node.want(CreatedEach, command).results
    assert [*map(outcome, others)] == [([1], False, False), ([1], True, False), [1], ([2], False, False)]
    assert isinstance(taken, Rejected)
    assert isinstance(taken.error, NameTaken)


def test_an_invalid_job_fails_alone(node: Node) -> None:
    command = many(create_command(key="a"), create_command(key="b", due_ms=-1), create_command(key="c"))
    assert [*map(type, node.want(CreatedEach, command).results)] == [JobsCreated, Rejected, JobsCreated]


def test_a_second_copy_of_the_command_does_not_create_a_refused_job(node: Node) -> None:
    (holder,) = node.create(names=["n"])
    command = many(create_command(key="a", names=["n"]), create_command(key="b"))
    copy = Command(create_many=command, origin=node.node_id, request=node.next_request)
    node.do(command)
    node.do(Command(cancel_job={"job": holder}))
    node.apply(Entry(commands=[copy.SerializeToString()]).SerializeToString())
    assert node.machine.counters.jobs == 2


@pytest.mark.parametrize("field", ["key", "fingerprint", "schedule", "key_policy", "audit"])
def test_a_malformed_command_changes_nothing(node: Node, field: str) -> None:
    command = many(create_command(key="a"), create_command(key="b"))
    setattr(command.requests[1], field, b"\xff")
    node.refused(InvalidField, command)
