"""`raftsched worker --check-flows`: runs the check of `client/worker/flow_check.py`, and prints its result."""

import asyncio
import contextlib
import dataclasses
import faulthandler
import json
import sys
from collections.abc import Callable, Sequence

import click

from raftsched.cli.printing.exit_codes import ERROR, exit_on_failure
from raftsched.cli.worker.bounded_exit import bounded_exit
from raftsched.client import App
from raftsched.client.messages.fields import as_duration
from raftsched.client.transport import read_only
from raftsched.client.worker.flow_check import FlowCheck, FlowProblem, check_flows
from raftsched.client.worker.tasks import cancel_remaining_tasks, run_despite_exits
from raftsched.client.worker.threads import DaemonExecutor
from raftsched.common.escapes import escape_controls

_MAX_LISTED = 20
# How long the command waits for the tasks and threads that handlers have left running.
_EXIT_S = 1.0


def check_and_exit(load: Callable[[], App], handlers: Sequence[str], *, only_own_queues: bool, as_json: bool) -> None:
    """Exits with 1 if a flow has a problem. The application's import is part of the check, and changes nothing."""
    results: list[FlowCheck] = []

    async def check() -> None:
        asyncio.get_running_loop().set_default_executor(DaemonExecutor(_EXIT_S))
        watch = asyncio.create_task(_exit_if_blocked(as_duration(app.stuck_after, "stuck_after").total_seconds()))
        try:
            results.append(await check_flows(app, handlers=handlers, only_own_queues=only_own_queues))
        finally:
            watch.cancel()
            await cancel_remaining_tasks(_EXIT_S)

    with bounded_exit(_EXIT_S), read_only.enforced():
        # What the application prints must not mix with the result.
        with contextlib.redirect_stdout(sys.stderr):
            app = load()
            with exit_on_failure(as_json=as_json, nodes=app.addresses):
                run_despite_exits(check())
        (result,) = results
        if as_json:
            click.echo(json.dumps(dataclasses.asdict(result), indent=2))
        else:
            _print(result, app)
        if result.problems:
            sys.exit(ERROR)


async def _exit_if_blocked(limit_s: float) -> None:
    """Exits with 1 and all stacks if an async handler blocks the event loop, where no timeout could fire."""
    try:
        while True:
            faulthandler.dump_traceback_later(limit_s + 5 * _EXIT_S, exit=True, file=2)
            await asyncio.sleep(_EXIT_S)
    finally:
        faulthandler.cancel_dump_traceback_later()


def _print(result: FlowCheck, app: App) -> None:
    for problem in result.problems:
        click.echo("\n".join(map(escape_controls, _lines(problem))) + "\n")
    failing = sum(len(one.job_ids) for one in result.problems if one.would_fail)
    unchecked = sum(len(one.job_ids) for one in result.problems) - failing
    click.echo(
        f"{_flows(result.flows)} in {', '.join(app.queues)}: {result.flows - failing - unchecked:,} passed,"
        f" {failing:,} would fail, {unchecked:,} could not be checked"
    )


def _lines(problem: FlowProblem) -> list[str]:
    count, verdict = len(problem.job_ids), "would fail" if problem.would_fail else "could not be checked"
    listed = zip(problem.job_ids[:_MAX_LISTED], problem.execution_ids, strict=False)
    return [
        f"{_flows(count)} of {problem.handler} {verdict}:",
        *(f"  {line}" for line in problem.error.splitlines()),
        *(f"  - job {job}, execution {execution}" for job, execution in listed),
        *([f"  - {count - _MAX_LISTED:,} more, which --json lists"] if count > _MAX_LISTED else []),
    ]


def _flows(count: int) -> str:
    return "1 flow" if count == 1 else f"{count:,} flows"
