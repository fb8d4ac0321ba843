"""Jobs of many tenants and priorities."""

import random
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.store import id_columns
from tests.unit.state.support.machines import Node, create_command, profile


def mixed_command(
    count: int, tenants: int, priorities: int, rng: random.Random, **settings: Any
) -> command_pb2.CreateJobs:
    """Like create_command, with a random tenant and priority for each job."""
    command = create_command(count, **settings)
    shared = command_pb2.Profile.FromString(command.profiles.pop())
    for number in range(tenants * priorities):
        shared.tenant, shared.priority = f"tenant-{number % tenants}", number // tenants
        command.profiles.append(shared.SerializeToString())
    for job in command.jobs:
        job.profile = rng.randrange(tenants * priorities)
    return command


def create_mixed(node: Node, count: int, tenants: int = 100, **settings: Any) -> None:
    """Creates jobs of 6 handlers, 2 priorities and tenants of very different sizes, in random order."""
    rng = random.Random(count)
    command = create_command(count, payloads=[b"%d" % number for number in range(count)], **settings)
    kinds: dict[tuple[int, int], int] = {}
    for job in command.jobs:
        job.profile = kinds.setdefault((int(tenants ** rng.random()), rng.randrange(6)), len(kinds))
    command.profiles[:] = [
        profile(tenant=f"t{tenant}", handler=f"h{handler}", priority=handler % 2).SerializeToString()
        for tenant, handler in kinds
    ]
    node.do(command)


def ack_of(node: Node, leased: Leased, places: list[int]) -> command_pb2.Ack:
    """Returns an Ack in which each execution's times and result are derived from its job's id."""
    jobs = [leased.jobs[at] for at in places]
    block = command_pb2.CompletedBlock(
        token=leased.token,
        executions=id_columns.pack_ids([leased.executions[at] for at in places]),
        started_ms=id_columns.pack_ids([node.now_ms - job % 7 for job in jobs]),
        ended_ms=id_columns.pack_ids([node.now_ms] * len(jobs)),
        results=[b"%d" % job if job % 3 else b"" for job in jobs],
    )
    return command_pb2.Ack(blocks=[block])
