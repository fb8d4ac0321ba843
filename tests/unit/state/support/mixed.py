"""Jobs of many tenants and priorities."""

import random
from typing import Any

from raftsched.internal.v1 import command_pb2
from tests.unit.state.support.machines import create_command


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
