"""The problems of work that no worker can take: its queue has no worker, or none with its handler."""

import shlex
from collections.abc import Collection
from typing import NamedTuple

from raftsched.api.explain.scene import named
from raftsched.api.health.problems import first_few, problem
from raftsched.model.phrases import counted
from raftsched.state.machine import Machine
from raftsched.state.queries.backlogs import QueueFigures
from raftsched.v1.cluster_pb2 import HealthProblem

# The queues and handlers that are looked at. A handler counts once for each crew that it is compared with.
MAX_WORK = 200_000


class _Missing(NamedTuple):
    queue: str
    handler: str
    lanes: Collection[bytes]


def unserved_problems(machine: Machine, figures: QueueFigures, now_ms: int) -> tuple[list[HealthProblem], bool]:
    """The problems, those of the longest wait first, and whether queues were left out. A paused queue has none."""
    queues: list[str] = []
    handlers: list[_Missing] = []
    work = 0
    for queue in figures.longest_waiting():
        if (work := work + 1) > MAX_WORK:
            break
        if queue in machine.queues.pauses:
            continue
        if not (crews := machine.crews_of(queue)):
            queues.append(queue)
            continue
        lanes = machine.ready_lanes(queue)
        missing = list(lanes)
        for crew in crews:
            work += len(missing)
            if not (missing := [handler for handler in missing if handler not in crew]):
                break
        handlers += (_Missing(queue, handler, lanes[handler]) for handler in sorted(missing))

    def no_worker(queue: str) -> HealthProblem:
        stats = figures.stats(queue)
        return problem(
            "NO_WORKER",
            f"No worker serves the queue {queue}, which has {counted(stats.ready, 'run')} waiting.",
            f"Start a worker with `--queue {shlex.quote(queue)}`, or correct the jobs' queue.",
            since_ms=now_ms - stats.oldest_ready_age_ms,
            queue=queue,
        )

    def no_handler(one: _Missing) -> HealthProblem:
        runs = counted(sum(map(machine.ready_in, list(one.lanes))), "run")
        # Due jobs that have not fired are not counted by handler.
        amount = f"at least {runs}" if one.queue in figures.backlogs else runs
        return problem(
            "NO_HANDLER",
            f"No worker of the queue {one.queue} has the handler {one.handler}, which has {amount} waiting.",
            "Start a worker with this handler, or correct the jobs' handler.",
            named("queue workers", one.queue),
            queue=one.queue,
            handler=one.handler,
        )

    return [
        *first_few(queues, no_worker, "queues without a worker", "queue list --busy"),
        *first_few(handlers, no_handler, "missing handlers", "queue list --busy"),
    ], work > MAX_WORK
