"""Registers the recurring jobs of tasks that have `cron` or `every`, and removes those whose schedule is gone.

It uses `Client.apply`, which records an owner for each job and can prune an owner's jobs that are no longer listed.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import fields
from typing import Any

from raftsched.client.access import Role
from raftsched.client.async_client import Client
from raftsched.client.calls.waiting import never_runs
from raftsched.client.ensured import Ensured, EnsureOutcome
from raftsched.client.errors import InvalidField, JobFinished, JobNotFound, JobRunning, NodeTooOld, RaftschedError
from raftsched.client.tasks.task import Task
from raftsched.client.values import Job, JobSpec

logger = logging.getLogger(__name__)

# The owner of the schedules of all workers without an `application`. A named application uses "tasks.NAME".
_OWNER = "tasks"
# A temporary owner for schedules that must be pruned while they are running; see `_remove`.
_RETIRING = "tasks-leaving"
_RETRY_AFTER_S = 5.0
_ADVICE = "cancel its job, or give the Worker an application, which removes such schedules from then on"


async def register_schedules(client: Client, tasks: Mapping[str, Task[..., Any]], application: str) -> list[Ensured]:
    """Applies the tasks' schedules, and returns the effect on each. Any number of processes may do this at once.

    Without an `application` name, a deleted task cannot be distinguished from another application's task. So a schedule
    is then removed only if its task still exists here and no longer has a schedule.
    """
    specs = [task.schedule for task in tasks.values() if task.schedule is not None]
    try:
        if application:
            return [*await client.apply(specs, application=f"{_OWNER}.{application}", prune=True, take_over=True)]
        effects = [*await client.apply(specs, application=_OWNER, take_over=True)] if specs else []
    except InvalidField as error:
        raise _with_task_name(error, [spec.handler for spec in specs]) from None
    if not specs and not await _may_edit(client):
        return []
    modules = {name.rpartition(".")[0] for name in tasks}
    for planned in await client.apply(specs, application=_OWNER, take_over=True, prune=True, dry_run=True):
        is_related = planned.outcome is EnsureOutcome.PRUNED and planned.name.rpartition(".")[0] in modules
        # Another process may remove the job first.
        with contextlib.suppress(JobFinished, JobNotFound):
            # A job that has already ended keeps its owner, so the dry run may list it as pruned although there is
            # nothing to remove.
            if not is_related or never_runs(job := await client.get(planned.id, linearizable=True)):
                continue
            if planned.name in tasks:
                await _remove(client, job)
                effects.append(planned)
            else:
                logger.warning("the schedule %s has no task here: %s", planned.name, _ADVICE)
    # This retires the jobs that `_remove` has moved to `_RETIRING`, including any that another process moved there
    # before it crashed.
    await client.apply([], application=_RETIRING, prune=True)
    return effects


async def _remove(client: Client, job: Job) -> None:
    """Cancels the job.

    A running job cannot be cancelled, but pruning it lets the run finish and then ends the job. Pruning under `_OWNER`
    would also remove other applications' schedules, so the job moves to the owner `_RETIRING`, which the caller prunes.
    """
    try:
        await client.cancel(job.id)
    except JobRunning:
        spec = JobSpec(**{one.name: getattr(job, one.name) for one in fields(JobSpec) if hasattr(job, one.name)})
        await client.apply([spec], application=_RETIRING, take_over=True)


async def register_for_worker(register: Callable[[], Awaitable[list[Ensured]]], *, is_needed: bool) -> None:
    """Calls `register`, and repeats it after each retryable error.

    `is_needed` says whether the worker has schedules to manage. If so, InvalidField, which means an invalid schedule,
    is raised, and other errors are only logged, because they must not stop the worker. If not, every error is only
    logged, at DEBUG level.
    """
    while True:
        try:
            effects = await register()
        except RaftschedError as error:
            if isinstance(error, InvalidField) and is_needed:
                raise
            level = logging.ERROR if is_needed else logging.DEBUG
            logger.log(level, "the schedules of the tasks are not registered: %s", error)
            if not error.retryable:
                return
            await asyncio.sleep(_RETRY_AFTER_S)
        else:
            for effect in effects:
                if effect.changed:
                    logger.info("schedule %s: %s", effect.name, effect.outcome.lower())
            return


async def _may_edit(client: Client) -> bool:
    """Whether the client's role allows `apply`.

    A worker whose role does not allow it should not just try, because it would then appear in `Client.refusals`, which
    operators check for misconfigured callers.
    """
    try:
        grant = (await client.who_am_i()).grant
    except NodeTooOld:
        return True
    return grant is None or grant.role in (Role.EDITOR, Role.ADMIN)


def _with_task_name(error: InvalidField, names: list[str]) -> InvalidField:
    """Replaces "jobs[i]" in the error with the name of that task."""
    for index, name in enumerate(names):
        if error.field.startswith(place := f"jobs[{index}]"):
            error.field, error.message = error.field.replace(place, name, 1), error.message.replace(place, name)
    return error
