"""Finds the health problems about failing work: jobs whose latest runs failed, and dead letters.

Failing jobs with the same namespace, task and step name are merged into one problem if there are many. `verdict.py`
puts these problems into the health report.
"""

from collections.abc import Sequence
from functools import partial

from raftsched.api.health.hosts import hosts_command
from raftsched.api.health.problems import first_few, problem
from raftsched.model.failure_groups import FailureGroup
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.phrases import counted, hosts_phrase
from raftsched.state.queries.failing import Failing, FailingJob, streak_of
from raftsched.state.queries.failure_groups import failure_group_of, public_task
from raftsched.state.queries.jobs import DEFAULT_NAME, get_profile
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.failures import error_of
from raftsched.store.executions.index import change_ms
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.store.jobs.step_names import StepName, step_name
from raftsched.v1.cluster_pb2 import HealthProblem

# A group of more similar jobs than this is reported as a single problem.
_MAX_NAMED = 3


def failing_problems(view: View, failing: Failing) -> tuple[list[HealthProblem], list[HealthProblem]]:
    """Returns the problems for failing jobs, and apart from those the minor ones (model/failure_groups.py).

    The report shows only the first few. So steps of recurring workflows come first, then other recurring jobs, and a
    flood of failing one-offs cannot hide them.
    """
    alike: dict[tuple[str, str, str, bool, bool], list[FailingJob]] = {}
    # The commands that recur have a problem for each task and cause, on however many hosts.
    by_group: dict[FailureGroup, list[FailingJob]] = {}
    for job in sorted(failing.jobs, key=_rank, reverse=True):
        profile = get_profile(view, job.latest[1][rows.EXECUTION_PROFILE])
        group = failure_group_of(view, *job.latest) if profile.handler == SHELL_HANDLER else None
        if group and group.task and job.is_recurring and not job.workflow and not job.replaced:
            by_group.setdefault(group, []).append(job)
        else:
            task = (group and group.task) or profile.handler
            kind = profile.namespace, task, _names(view, job).step, job.is_recurring, bool(job.replaced)
            alike.setdefault(kind, []).append(job)
    causes = [
        cause for jobs in alike.values() for cause in ([jobs] if len(jobs) > _MAX_NAMED else [[job] for job in jobs])
    ]
    causes += [jobs for group, jobs in by_group.items() if not group.is_minor]
    causes.sort(key=lambda jobs: _rank(jobs[0]), reverse=True)
    minor = [jobs for group, jobs in by_group.items() if group.is_minor]
    describe, noun = partial(_describe, view, is_partial=failing.is_partial), "jobs or handlers that fail"
    return first_few(causes, describe, noun, "failures"), first_few(minor, partial(_minor, view), noun, "failures")


def _minor(view: View, jobs: Sequence[FailingJob]) -> HealthProblem:
    (execution, execution_row), lines = jobs[0].latest, counted(len(jobs), "crontab line")
    return problem(
        "FAILING",
        f"{lines} on {_hosts(view, jobs)} exited with 1 in silence, as `test … && work` does without work.",
        "Check each line, because its work may fail in that way too. Write `# harmless: 1` above the harmless ones.",
        hosts_command(get_profile(view, execution_row[rows.EXECUTION_PROFILE]).namespace),
        severe=False,
        handler=SHELL_HANDLER,
        job_id=jobs[0].id,
        execution_id=execution,
    )


def _hosts(view: View, jobs: Sequence[FailingJob]) -> str:
    return hosts_phrase(get_profile(view, job.latest[1][rows.EXECUTION_PROFILE]).queue for job in jobs)


def dead_letter_problems(view: View) -> list[HealthProblem]:
    if not (count := view.entries(view.tables.dead_letters)):
        return []
    summary = (
        f"{counted(count, 'run')} failed permanently, and {'is a dead letter' if count == 1 else 'are dead letters'}."
    )
    return [problem("DEAD_LETTERS", summary, "Fix the cause, then replay or discard.", "failures --namespace '*'")]


def add_failure_groups(view: View, problems: Sequence[HealthProblem]) -> None:
    """Sets the group of each problem that is about a failed execution."""
    for one in problems:
        execution_row = one.execution_id and ExecutionReader(view).get(keys.pack_id(one.execution_id))
        if execution_row and (group := failure_group_of(view, one.execution_id, execution_row)):
            one.failure_group = group.id


def _rank(job: FailingJob) -> tuple[bool, bool, int, int]:
    execution, execution_row = job.latest
    return job.is_recurring, bool(job.workflow), change_ms(execution_row), execution


def _describe(view: View, jobs: Sequence[FailingJob], is_partial: bool) -> HealthProblem:
    first, (execution, execution_row) = jobs[0], jobs[0].latest
    profile = get_profile(view, execution_row[rows.EXECUTION_PROFILE])
    names = _names(view, first)
    step = names.step
    place = place_phrase(profile.namespace)
    is_dead = any(job.has_dead_letter for job in jobs)
    if len(jobs) > 1:
        amount, since_ms = f"{'At least ' if is_partial else ''}{len(jobs):,}", min(job.since_ms for job in jobs)
        task = _command_task(view, first, profile.handler) or f"the handler {profile.handler}"
        subject = f"steps named {step}" if step else f"jobs of {task}"
        hosts = f" on {_hosts(view, jobs)}" if profile.handler == SHELL_HANDLER and first.is_recurring else ""
        predicate = "keep having their runs replaced" if first.replaced else "have failed"
        summary = f"{amount} {subject}{place} {predicate}{hosts}."
        if first.is_recurring:
            # The start of the consecutive failures is looked up only for the first job of the group, so another job may
            # have been failing for longer.
            since_ms, is_partial = min(since_ms, streak_of(view, first).since_ms), True
    else:
        failed, since_ms, is_partial = streak_of(view, first)
        if first.replaced:
            predicate, is_partial = f"had at least {first.replaced} runs in a row replaced before they finished", True
        elif failed > 1:
            predicate = f"has failed in {'at least ' if is_partial else ''}{failed:,} runs in a row"
        elif first.is_retry:
            predicate = "is the retry of a task that has failed"
        else:
            predicate = "has failed" if is_dead else "has failed, and is being retried"
        subject = f"The step {names.title}" if step else job_phrase(view, first.id, profile.handler)
        summary = f"{subject}{place} {predicate}."
    if first.replaced:
        next_step = "Find out why the runs take so long, or give the job a longer interval or another overlap policy."
    elif is_dead:
        next_step = "Read the latest error, fix the cause, then replay."
    else:
        next_step = "Read the latest error; retries continue."
    described = problem(
        "FAILING",
        summary,
        next_step,
        f"execution get {execution}",
        since_ms=since_ms,
        may_be_older=is_partial,
        severe=is_dead or bool(first.replaced),
        queue=profile.queue,
        handler=profile.handler,
        job_id=first.id,
        execution_id=execution,
        workflow_id=first.workflow,
        workflow_name=names.workflow_name,
        step=step,
        error=error_of(execution_row),
    )
    if first.is_retry:
        _point_to_retry(view, first, described)
    return described


def _point_to_retry(view: View, job: FailingJob, described: HealthProblem) -> None:
    """The failed execution belongs to an earlier job, and cancelling it would stop nothing. So it is not named."""
    job_row, group = job_table.get(view, keys.pack_id(job.id)), failure_group_of(view, *job.latest)
    assert job_row is not None
    described.queue = get_profile(view, job_row[rows.JOB_PROFILE]).queue
    described.execution_id, described.failure_group = 0, group.id if group else ""
    described.command = f"raftsched why {job.id}"


def _command_task(view: View, job: FailingJob, handler: str) -> str:
    """Returns the task of a shell job, because all commands have one handler. Returns "" for other jobs."""
    return public_task(view, *job.latest) if handler == SHELL_HANDLER else ""


def place_phrase(namespace: str) -> str:
    return "" if namespace == DEFAULT_NAME else f" in the namespace {namespace}"


def job_phrase(view: View, job: int, handler: str) -> str:
    name = rows.job_name(job_table.get(view, keys.pack_id(job)) or b"")
    return f"The job {name}" if name else f"Job {job} ({handler})"


def _names(view: View, job: FailingJob) -> StepName:
    return step_name(view, job.id) or StepName(job.workflow, "", "")
