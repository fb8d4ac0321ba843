"""Builds creates with job keys."""

from collections.abc import Sequence
from typing import Any

from raftsched.internal.v1 import command_pb2
from tests.unit.state.support.machines import create_command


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
