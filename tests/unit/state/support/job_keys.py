"""Builds creates with job keys, and sends and runs the jobs of one key."""

from collections.abc import Sequence
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.jobs import WholeJob, get_whole_job
from raftsched.state.results import JobsCreated, Leased
from raftsched.store import keys
from tests.unit.state.support.machines import QUEUE, Node, create_command
from tests.unit.state.support.parents import Parent


def send_command(
    texts: Sequence[str],
    *,
    if_waiting: int = 0,
    if_running: int = 0,
    max_delay_ms: int | None = None,
    queues: Sequence[str] = (),
    **settings: Any,
) -> command_pb2.CreateJobs:
    """Returns a command with one send for each of the keys."""
    command = create_command(len(texts), has_key=True, **settings)
    command.job_keys.keys.extend(texts)
    command.job_keys.policies.add(
        if_waiting=if_waiting, if_running=if_running, max_delay_ms=max_delay_ms, queues=queues
    )
    return command


def send(node: Node, payload: bytes = b"old", delay_ms: int = 0, **options: Any) -> int:
    command = send_command("k", payloads=[payload], due_ms=node.now_ms + delay_ms, **options)
    command.delayed.extend([0] if delay_ms else [])
    newest = node.machine.counters.jobs
    result = node.want(JobsCreated, command)
    node.check()
    assert any(result.merged) == (result.job_ids[0] <= newest)
    return result.job_ids[0]


def take(node: Node, limit: int = 100, queue: str = QUEUE) -> Leased:
    node.fire()
    node.check()
    return node.lease(node.open_session(queue, ttl_ms=DAY_MS), limit, queue)


def begin(node: Node, **options: Any) -> Leased:
    send(node, **options)
    return take(node)


def drain(node: Node) -> list[bytes]:
    """Runs all that is due, one job at a time, and returns the payloads."""
    payloads = []
    while (block := take(node)).executions:
        (payload,) = block.payloads
        payloads.append(payload)
        node.ack(block.token, block.executions)
    return payloads


def record(node: Node, job: int) -> WholeJob:
    found = get_whole_job(node.machine.view(), job)
    assert found is not None
    return found


def by_key(**fields: Any) -> command_pb2.CancelJobsByKey:
    return command_pb2.CancelJobsByKey(namespace="default", handler="h", key="k", **fields)


def dead_letter(node: Node) -> command_pb2.ReplayDeadLetters:
    block = begin(node, payload=b"dead")
    node.fail(block.token, block.executions, permanent=True)
    return command_pb2.ReplayDeadLetters(executions=keys.pack_id(block.executions[0]))


def dead_parent(node: Node, children: int = 1) -> Parent:
    """Makes a dead letter with the key, whose children are unfinished."""
    parent = Parent(node)
    parent.finish()
    parent.job = send(node)
    parent.lease()
    parent.spawn(children)
    node.fail(parent.token, [parent.id], permanent=True)
    return parent
