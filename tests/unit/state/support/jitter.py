"""Helpers for jobs with `jitter_around`, which may fire before their ticks as well as after."""

from collections.abc import Iterable
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.model.jitter import job_jitter_ms
from raftsched.v1 import job_pb2
from tests.unit.state.support.machines import MINUTE_MS, Node
from tests.unit.state.support.restamps import minute

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
# At most half the time between two ticks of these tests.
WINDOW_MS = 5 * MINUTE_MS
AROUND = {"jitter_ms": WINDOW_MS, "jitter_around": True}
JOBS = 12


def minutes(numbers: Iterable[int]) -> list[int]:
    return [minute(number) for number in numbers]


def offset_ms(node: Node, job: int) -> int:
    chosen = node.machine.profile(node.job(job).profile)
    return job_jitter_ms(job, chosen.jitter_ms, chosen.jitter_ms if chosen.jitter_around else 0)


def early_job(node: Node, **settings: Any) -> int:
    """Creates a job that fires more than two minutes early, with a tick every ten minutes from minute 10 on."""
    many = node.create(JOBS, **{"ticks_ms": minutes(range(10, 100, 10)), "overlap": ALLOW, **AROUND, **settings})
    job = next(job for job in many if offset_ms(node, job) < -2 * MINUTE_MS)
    for other in many:
        if other != job:
            node.do(command_pb2.CancelJob(job=other))
    return job
