"""Registers the schedules that tasks carry, and removes those that they no longer carry."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from raftsched.client.async_client import Client
from raftsched.client.ensured import Ensured, EnsureOutcome
from raftsched.client.errors import InvalidField, JobFinished, JobNotFound, RaftschedError
from raftsched.client.tasks.task import Task

logger = logging.getLogger(__name__)

# The owner of the schedules of all applications without a name. Named ones add theirs after a dot.
_OWNER = "tasks"
_RETRY_AFTER_S = 5.0


async def register_schedules(client: Client, tasks: Mapping[str, Task[..., Any]], application: str) -> list[Ensured]:
    """Returns the effect on each schedule. Any number of processes may do this at once.

    An application without a name cannot tell a task that it has lost from another application's, so it removes only
    the schedules of the tasks that it has.
    """
    specs = [task.schedule for task in tasks.values() if task.schedule is not None]
    try:
        if application:
            return [*await client.apply(specs, application=f"{_OWNER}.{application}", prune=True, take_over=True)]
        effects = [*await client.apply(specs, application=_OWNER, take_over=True)] if specs else []
    except InvalidField as error:
        raise _naming_the_task(error, [spec.handler for spec in specs]) from None
    modules = {name.rpartition(".")[0] for name in tasks}
    for left in await client.apply(specs, application=_OWNER, take_over=True, prune=True, dry_run=True):
        if left.outcome is not EnsureOutcome.PRUNED:
            continue
        if left.name in tasks:
            # Another process may be first.
            with contextlib.suppress(JobFinished, JobNotFound):
                await client.cancel(left.id)
            effects.append(left)
        elif left.name.rpartition(".")[0] in modules:
            logger.warning(
                "the schedule %s has no task here: cancel its job, or name the Worker's application to have it removed",
                left.name,
            )
    return effects


async def register_for_worker(register: Callable[[], Awaitable[list[Ensured]]], *, is_needed: bool) -> None:
    """Tries until the cluster answers. Raises InvalidField; other refusals must not keep a worker from its work."""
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


def _naming_the_task(error: InvalidField, names: list[str]) -> InvalidField:
    for index, name in enumerate(names):
        if error.field.startswith(place := f"jobs[{index}]"):
            error.field, error.message = error.field.replace(place, name, 1), error.message.replace(place, name)
    return error
