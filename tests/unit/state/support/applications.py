"""Generates random versions of an application for apply. A job's payload is its name, or its workflow and step."""

import random
from typing import Any

from raftsched.v1 import apply_pb2, job_pb2

EVERY_MS = 5_000
_INTERVAL = {"interval": {"every": {"seconds": EVERY_MS // 1000}}}
_CRON = {"cron": {"expression": "*/5 * * * * *"}}


def job(key: str, handler: str = "slow", **fields: Any) -> job_pb2.Job:
    return job_pb2.Job(handler=handler, payload=key.encode(), **fields)


def drawn_application(rng: random.Random, queue: str = "default") -> apply_pb2.ApplyRequest:
    """Returns a random version.

    The jobs "once" and "series" and the workflows "steady" and "held" keep their schedules.
    """
    request = apply_pb2.ApplyRequest(namespace="default", application="shop", prune=True)
    shared = {"queue": queue, "priority": rng.randint(0, 1)}
    schedules = (_INTERVAL, _INTERVAL, _CRON, {"delay": {"seconds": 4}})
    request.jobs.append(job("once", name="once", delay={"seconds": 3}, **shared))
    request.jobs.append(job("series", name="series", **_INTERVAL, **shared))
    workflows = {"steady": _INTERVAL, "held": _CRON}
    if rng.random() < 0.7:
        request.jobs.append(job("extra", name="extra", **rng.choice(schedules), **shared))
        workflows["wild"] = rng.choice(schedules)
    for name, schedule in workflows.items():
        nodes = request.workflows.add(name=name).nodes
        nodes.add(name="root", job=job(f"{name}.root", **schedule, **shared))
        for handler in ("broken", "slow")[: rng.choice((0, 2, 2, 2))]:
            step = job(f"{name}.{handler}", handler, retry={"max_attempts": 2}, **shared)
            nodes.add(name=handler, depends_on=[nodes[-1].name], job=step)
        last = job(f"{name}.last", **shared)
        nodes.add(name="last", depends_on=[nodes[-1].name], rule=job_pb2.DEPENDENCY_RULE_ALL_DONE, job=last)
    return request
