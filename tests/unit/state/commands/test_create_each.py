"""CreateEach batches independent creates, and each has the same result as if it had been sent alone."""

from collections.abc import Sequence

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.results import CreatedEach, JobsCreated, KeyConflict
from raftsched.store import keys
from tests.unit.state.support.machines import START_MS, Node, create_command, profile

DIGEST = b"d" * 16


def each(used: Sequence[str], fingerprints: Sequence[bytes] = (), **settings: object) -> command_pb2.CreateEach:
    """Returns a command with one job for each of these idempotency keys."""
    return command_pb2.CreateEach(
        create=create_command(len(used), **settings),  # type: ignore[arg-type]
        keys=b"".join(keys.idempotency("default", name) for name in used),
        fingerprints=b"".join(fingerprints or [DIGEST] * len(used)),
    )


def test_each_key_makes_one_job_within_a_command_and_over_several(node: Node) -> None:
    first = node.want(CreatedEach, each(["a", "b", "a"], payloads=[b"1", b"2", b"1"]))
    assert first.results == [
        JobsCreated(range(1, 2), existed=False),
        JobsCreated(range(2, 3), existed=False),
        JobsCreated(range(1, 2), existed=True),
    ]
    again = node.want(CreatedEach, each(["c", "b"], payloads=[b"3", b"2"]))
    assert again.results == [JobsCreated(range(3, 4), existed=False), JobsCreated(range(2, 3), existed=True)]
    assert [value for _, value in node.table("payloads")] == [b"1", b"2", b"3"]


def test_a_key_conflict_does_not_affect_the_other_creates(node: Node) -> None:
    found = node.want(CreatedEach, each(["a", "a", "b"], [DIGEST, b"e" * 16, DIGEST]))
    assert found.results[1] == KeyConflict(range(1, 2))
    assert found.results[2] == JobsCreated(range(2, 3), existed=False)


def test_a_create_is_the_same_request_alone_or_in_a_batch(node: Node) -> None:
    alone = create_command(key="a", fingerprint=DIGEST)
    alone.key_namespace = "default"
    assert node.want(JobsCreated, alone) == JobsCreated(range(1, 2), existed=False)
    assert node.want(CreatedEach, each(["a", "b"])).results[0] == JobsCreated(range(1, 2), existed=True)
    alone.key = "b"
    assert node.want(JobsCreated, alone) == JobsCreated(range(2, 3), existed=True)


def test_batched_jobs_fire_like_any_others(node: Node) -> None:
    node.do(each(["a", "b"], due_ms=START_MS))
    node.fire()
    assert len(node.lease(node.open_session()).executions) == 2


@pytest.mark.parametrize(
    "command",
    [
        each([]),
        each(["a"], every_ms=5_000),
        each(["a"], names=["n"]),
        each(["a"], key="k"),
        each(["a"], [b"short"]),
        command_pb2.CreateEach(create=create_command(2), keys=bytes(32), fingerprints=bytes(32)),
        command_pb2.CreateEach(
            create=command_pb2.CreateJobs(
                profiles=[profile(dependency_rule=1).SerializeToString()],
                jobs=[command_pb2.NewJob(upstreams=keys.pack_id(1))],
            ),
            keys=bytes(32),
            fingerprints=bytes(16),
        ),
    ],
)
def test_anything_but_a_plain_one_off_is_refused(node: Node, command: command_pb2.CreateEach) -> None:
    node.create()
    node.refused(InvalidField, command)
