"""Finds the health problems about ready work that no worker can lease.

Either the queue has no worker at all, or none of its workers has the job's handler and serves its namespace. The search
goes by handler, namespace and worker group (the workers of a queue that have the same handlers).
"""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import NamedTuple

from raftsched.api.explain.context import command_with_name
from raftsched.api.health.problems import first_few, problem
from raftsched.model.handler_sets import (
    HandlerSet,
    UnservedReason,
    describe_unserved,
    namespace_remedy,
    unserved_reason,
    worker_options,
)
from raftsched.model.phrases import counted
from raftsched.state.machine import Machine
from raftsched.state.memory.catalog import read_namespace
from raftsched.state.queries.backlogs import QueueFigures
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.v1.cluster_pb2 import HealthProblem

# The budget of one search. Each queue costs one unit, and so does each comparison of a handler with a worker group.
MAX_WORK = 200_000

_OF_NAMESPACES = (UnservedReason.NAMESPACE, UnservedReason.NAMESPACE_OF_HANDLER)


class _Missing(NamedTuple):
    """What the workers of a queue lack. `handler` or `namespace` is empty if it is not part of the cause."""

    lack: UnservedReason
    queue: str
    handler: str
    namespace: str


class _Search:
    """Counts the ready executions that no worker can lease, by what is missing."""

    def __init__(self, view: View, machine: Machine) -> None:
        self.work = 0
        self.counts: Counter[_Missing] = Counter()
        self._view = view
        self._machine = machine

    def check_handlers(self, queue: str, worker_groups: Sequence[HandlerSet]) -> None:
        for (handler, number), count in sorted(self._machine.ready_by_namespace(queue).items()):
            if self.work > MAX_WORK:
                return
            namespace = read_namespace(self._view, (keys.NAMESPACE, number))
            for group in worker_groups:
                self.work += 1
                if group.takes(handler, namespace):
                    break
            else:
                if lack := unserved_reason(worker_groups, handler, namespace):
                    lacked = "" if lack is UnservedReason.NAMESPACE else handler
                    self.counts[_Missing(lack, queue, lacked, namespace if lack in _OF_NAMESPACES else "")] += count

    def check_large(self, queue: str, worker_groups: Sequence[HandlerSet]) -> None:
        for handler, namespace, count in self._machine.ready_large(queue):
            self.work += len(worker_groups)
            if unserved_reason(worker_groups, handler, namespace, is_large=True) is UnservedReason.LARGE_PAYLOAD:
                self.counts[_Missing(UnservedReason.LARGE_PAYLOAD, queue, handler, "")] += count


def unserved_problems(
    view: View, machine: Machine, figures: QueueFigures, now_ms: int, but: Collection[str] = ()
) -> tuple[list[HealthProblem], bool]:
    """Returns the problems, longest-waiting queue first, and whether the search ran out of budget.

    Paused queues and those in `but` are not reported.
    """
    queues: list[str] = []
    search = _Search(view, machine)
    for queue in figures.longest_waiting():
        search.work += 1
        if search.work > MAX_WORK:
            break
        if queue in machine.queues.pauses or queue in but:
            continue
        if not (worker_groups := machine.worker_groups_of(queue)):
            queues.append(queue)
            continue
        search.check_large(queue, worker_groups)
        search.check_handlers(queue, worker_groups)

    def no_worker(queue: str) -> HealthProblem:
        stats, options = figures.stats(queue), worker_options(queue, machine.ready_namespaces(view, queue))
        return problem(
            "NO_WORKER",
            _summary(_Missing(UnservedReason.WORKER, queue, "", ""), counted(stats.ready, "run")),
            f"Start a worker with `{options}`, or correct the jobs' queue.",
            since_ms=now_ms - stats.oldest_ready_age_ms,
            queue=queue,
        )

    def unserved(one: _Missing) -> HealthProblem:
        runs = counted(search.counts[one], "run")
        # If the queue also has due jobs that have not fired yet, the summary says "at least". Such jobs are not counted
        # by handler or namespace, so more runs may lack a worker than the ready ones counted here.
        summary = _summary(one, f"at least {runs}" if one.queue in figures.backlogs else runs)
        show = command_with_name("queue workers", one.queue)
        if one.lack in _OF_NAMESPACES:
            return problem("NO_WORKER", summary, _sentence(namespace_remedy(one.namespace)), show, queue=one.queue)
        if one.lack is UnservedReason.LARGE_PAYLOAD:
            return problem("NO_WORKER", summary, "Start a worker that accepts large payloads.", show, queue=one.queue)
        remedy = "Start a worker with this handler, or correct the jobs' handler. If it was deleted, cancel them."
        return problem("NO_HANDLER", summary, remedy, show, queue=one.queue, handler=one.handler)

    namespaces, handlers, large = (
        [one for one in search.counts if one.lack in lacks]
        for lacks in (_OF_NAMESPACES, [UnservedReason.HANDLER], [UnservedReason.LARGE_PAYLOAD])
    )
    return [
        *first_few(queues, no_worker, "queues without a worker", "queue list --busy"),
        *first_few(namespaces, unserved, "namespaces without a worker", "queue list --busy"),
        *first_few(handlers, unserved, "missing handlers", "queue list --busy"),
        *first_few(large, unserved, "handlers whose large payloads wait", "queue list --busy"),
    ], search.work > MAX_WORK


def _summary(one: _Missing, amount: str) -> str:
    return _sentence(f"{describe_unserved(*one)}, which has {amount} waiting")


def _sentence(words: str) -> str:
    return f"{words[0].upper()}{words[1:]}."
