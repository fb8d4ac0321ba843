"""Checks rule 10: asks `why` about the jobs that a step changed, verifies the causes, and runs the advised commands."""

from collections.abc import Callable, Iterator

from raftsched.client import Explanation
from tests.reference import outages
from tests.reference.jobs import PAUSE, SUSPENDED, Execution, Job, moment
from tests.reference.specs import is_key_taken, is_tenant_full
from tests.reference.world import Step, World

# A backlog has many identical jobs, so a sample is enough.
_MOST_QUESTIONS = 12
# These commands are read-only. Any other command runs on a copy of the node.
_READS = ("why", "audit", "job get", "job occurrences", "execution get", "queue get", "queue workers", "schedule load")

# The condition under which each reason is true of a job, or of the execution that the explanation names.
_OF_JOB: dict[str, Callable[[World, Job], bool]] = {
    "NOT_DUE": lambda world, job: job.state == "SCHEDULED" and job not in world.model.due(),
    # A missed tick finds out that it must wait its turn only when it is fired.
    "FIRE_BACKLOG": lambda world, job: (
        job in world.model.due() or (world.is_queue_full and world.model.waits_its_turn(job))
    ),
    "WAITS_FOR_KEY": lambda world, job: world.model.is_behind(job),
    "MERGED": lambda _, job: job.sends > 1,
    "JOB_PAUSED": lambda _, job: job.paused_ms > 0 or job.is_retired or job.is_queue_paused,
    "CANCELLED": lambda _, job: job.is_cancelled or job.is_retired,
    "COMPLETED": lambda _, job: job.state == "COMPLETED",
    "UPSTREAM_UNFINISHED": lambda _, job: job.state == "BLOCKED",
    "UPSTREAM_FAILED": lambda _, job: _may_lack_upstream(job),
    "NOT_NEEDED": lambda _, job: job.is_error_step and (bool(job.skipped) or _may_lack_upstream(job)),
    "OVERLAP": lambda _, job: bool(job.skipped) or job.has_backlog,
    "CATCHING_UP": lambda world, job: job.is_backfilling or world.model.waits_its_turn(job),
    "LIMIT_FULL": lambda world, job: job in world.model.due() and is_tenant_full(job.spec, world.model.running()),
    "CONCURRENCY_KEY_TAKEN": lambda world, job: (
        job in world.model.due() and is_key_taken(job.spec, world.model.running())
    ),
    "MISSED": lambda _, job: bool(job.skipped),
    "START_DEADLINE": lambda _, job: bool(job.skipped) or any(one.deadline_ms for one in job.executions),
    "SCHEDULE_CHANGED": lambda _, job: bool(job.skipped),
}
_OF_EXECUTION: dict[str, Callable[[Execution], bool]] = {
    "RUNNING": lambda one: one.state == "RUNNING",
    "SUCCEEDED": lambda one: one.state == "SUCCEEDED",
    "FAILED": lambda one: one.state == "DEAD_LETTER",
    "CANCELLED": lambda one: one.state == "CANCELLED",
    "START_DEADLINE": lambda one: one.state == "CANCELLED" and one.deadline_ms is not None,
    "BACKOFF": lambda one: (
        (one.state == "WAITING" and one.failures > 0 and not one.is_released)
        or (_sleeps(one) and one.family.wait.signal == PAUSE)
    ),
    "SNOOZED": lambda one: (one.state == "WAITING" and one.is_released) or _sleeps(one),
    "OVERLAP": lambda one: one.is_deferred,
    "WORKERS_BUSY": lambda one: one.state == "WAITING",
    "LIMIT_FULL": lambda one: one.state == "WAITING" and bool(one.spec.tenant),
    "CONCURRENCY_KEY_TAKEN": lambda one: one.state == "WAITING" and bool(one.spec.concurrency_key),
    "WAITS_FOR_CHILDREN": lambda one: one.state in SUSPENDED and bool(one.family.unfinished),
    "JOURNAL_WARNING": lambda one: (
        one.family.may_be_warned
        or any(it.warned_run for it in one.job.executions if it.family is one.family)
        or (one.state == "SUCCEEDED" and any(one.signals.has_events(name, one.family.round) for name in one.signals))
    ),
    "SIGNAL_TOO_LATE": lambda one: (
        bool(one.visible_signals) and any(it.outcome == "TIMED_OUT" for it in one.family.journal.values())
    ),
    "WAITS_FOR_SIGNAL": lambda one: one.state == "SUSPENDED" and bool(one.family.wait.signal) and not _sleeps(one),
}
_OF_CIRCUIT = {"CIRCUIT_OPEN": outages.has_open_breaker, "HANDLER_PACED": outages.is_paced}


def _sleeps(execution: Execution) -> bool:
    return execution.state == "SUSPENDED" and execution.family.wait.is_sleep


def why_is_true_and_useful(world: World, step: Step) -> Iterator[str]:
    touched = {event.job_id for event in world.seen.events}
    jobs = [
        job for job in world.model.present() if job.id in touched or any(one.id in touched for one in job.upstreams)
    ]
    for job in step.rng.sample(jobs, min(len(jobs), _MOST_QUESTIONS)):
        response = world.client.explain(job.id)
        for one in (response, *response.also):
            if not _is_true(world, job, one):
                yield f"`why {job.id}` says {one.reason} of a job that is {job.state}: {one.summary}"
            question = one.command, one.reason, job.state
            # `cluster status` asks the nodes from threads, which the fake channel cannot serve.
            if one.command not in ("", "raftsched cluster status") and question not in world.advised:
                world.advised.add(question)
                code, output = _follow(world, one.command.removeprefix("raftsched "))
                if code or "no matching" in output:
                    yield f"`why {job.id}` advises `{one.command}`, which exits with {code}: {output.strip()}"


def _is_true(world: World, job: Job, response: Explanation) -> bool:
    # An execution that waits for its concurrency key gets the reason of the execution for which that key is kept.
    ahead = [one for one in world.model.executions() if f"behind execution {one.id}," in response.summary]
    if is_slowed := _OF_CIRCUIT.get(response.reason):
        return any(is_slowed(world, one) for one in ahead or (job, *job.unfinished))
    if response.reason == "WORKER_EJECTED":
        return bool(world.node.machine.ejections)
    if ahead:
        is_same_key = ahead[0].spec.concurrency_key in {one.spec.concurrency_key for one in job.unfinished}
        return is_same_key and response.reason in _OF_EXECUTION and _OF_EXECUTION[response.reason](ahead[0])
    if response.execution_id:
        (execution,) = [one for one in job.executions if one.id == response.execution_id]
        if response.reason in ("WAITS_FOR_KEY", "MERGED"):
            return _OF_JOB[response.reason](world, job)
        if response.reason == "NOT_DUE":
            return execution.state == "WAITING" and execution.time_ms > world.model.now_ms
        if response.reason == "FIRE_BACKLOG":
            # Its job key has deferred it until now.
            is_waiting = execution.state == "WAITING" and not execution.attempts
            return bool(job.spec.key) and is_waiting and world.model.may_start(execution)
        return response.reason in _OF_EXECUTION and _OF_EXECUTION[response.reason](execution)
    if response.reason == "CALENDAR_EXCLUDED":
        named = [at for at in world.model.closed[job.spec.namespace] if f"{moment(at):%H:%M}" in response.summary]
        return bool(job.spec.calendars) and any(_is_between_runs(job, at) for at in named)
    return response.reason in _OF_JOB and _OF_JOB[response.reason](world, job)


def _is_between_runs(job: Job, tick_ms: int) -> bool:
    """Whether the tick lies between the job's last run, if that is kept, and its next."""
    last_ms = next((one.time_ms for one in job.executions[-1:] if not one.is_removed), 0)
    return last_ms < tick_ms < job.next_ms


def _may_lack_upstream(job: Job) -> bool:
    """Whether UPSTREAM_FAILED may be true.

    An open occurrence can wait for an upstream that lacks its tick, as after a trigger.
    """
    return job.is_exhausted or job.was_unmet or job.is_retired or job.is_cancelled or bool(job.recurs and job.unstarted)


def _follow(world: World, line: str) -> tuple[int, str]:
    if line.startswith(_READS):
        return world.wire.run(line)
    with world.node.copy() as world.wire.node:
        try:
            return world.wire.run(line)
        finally:
            world.wire.node = world.node
