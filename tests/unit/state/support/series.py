"""Helpers for tests of dependency graphs with recurring roots."""

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys
from raftsched.v1 import job_pb2
from tests.unit.state.support.graphs import (
    Graph,
)
from tests.unit.state.support.machines import MINUTE_MS

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW


def start_minute(world: Graph) -> int:
    return world.node.now_ms // MINUTE_MS


def recurring(world: Graph) -> int:
    """Creates a job that runs every minute from the next one on, without retries."""
    (job,) = world.node.create(every_ms=MINUTE_MS, due_ms=world.node.now_ms + MINUTE_MS, max_attempts=1, overlap=ALLOW)
    return job


def next_minute(world: Graph) -> int:
    world.node.advance(MINUTE_MS)
    world.take()
    return start_minute(world)


def kept(world: Graph, job: int) -> int:
    """Returns the number of stored instances of a dependent job, one for each upstream tick that it tracks."""
    found = {key[8:16] for key, _ in world.node.table("waits") if key[:8] == keys.pack_id(job) and len(key) == 16}
    return len(found - {keys.LAST_ID, keys.NO_INSTANCE})


def pause(world: Graph, job: int) -> None:
    world.node.do(command_pb2.PauseJob(job=job, note="a while"))


def resume(world: Graph, job: int) -> None:
    world.node.do(command_pb2.ResumeJob(job=job))
    world.drain()


def tick(world: Graph, job: int) -> int:
    """Advances by a minute and lets the job's tick succeed. Returns that minute."""
    minute = next_minute(world)
    world.finish(job)
    world.drain()
    return minute


def skipped(world: Graph, job: int) -> list[tuple[int, int]]:
    """Returns the first minute and the reason of each of the job's skipped ranges."""
    return [(first_ms // MINUTE_MS, reason) for first_ms, _, _, reason in world.node.skipped(job)]
