"""Implements `--wait` and `--follow`: polls the work that a command has started, and exits with its outcome."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

import click

from raftsched.cli.connection import Connection
from raftsched.cli.printing.attempt_output import print_output
from raftsched.cli.printing.exit_codes import ERROR, INTERRUPTED, Failure, failure_of
from raftsched.cli.printing.output import print_json, to_json_value
from raftsched.cli.printing.progress import Show, progress
from raftsched.cli.printing.responses import print_response
from raftsched.client import (
    Backfill,
    BackfillState,
    Execution,
    ExecutionCause,
    ExecutionNotFound,
    ExecutionState,
    JobNotFound,
    RaftschedError,
    RunState,
    SyncClient,
    Triggered,
)
from raftsched.client.calls.waiting import never_runs, pause_after_s
from raftsched.client.messages import removed
from raftsched.client.messages.convert import execution_value
from raftsched.common.escapes import escape_controls
from raftsched.model.error_patterns import cause_line
from raftsched.v1 import execution_pb2

_ENDS = (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED)
_IN_PROGRESS = (RunState.WAITING, RunState.PENDING, RunState.RUNNING, RunState.RETRYING, RunState.PAUSED)
_INTERRUPTED_ADVICE = "the work continues, so do not start it again; follow it with: raftsched execution list --watch"

wait_option = click.option("--wait", is_flag=True, help="Wait until the work has finished; exit with 1 if it fails.")
follow_option = click.option("--follow", is_flag=True, help="Like --wait, and print the run's output meanwhile.")


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a wait. With --json it is printed under `waited`, so the field names are public."""

    succeeded: bool
    summary: str
    # A command that the user can run to see the details of a failure.
    command: str = ""


class Waiter:
    """Polls the cluster until a job, trigger, backfill or workflow run has finished, including all retries.

    Each public method blocks until then, and reports progress through `show`.
    """

    def __init__(self, client: SyncClient, show: Show, *, prints_output: bool = False) -> None:
        self._prints_output = prints_output
        self._client = client
        self._show = show
        self._began_s = time.monotonic()

    def job(self, job_id: int) -> Outcome:
        """Waits for the job's newest execution, or for its first one if it has not fired yet."""
        try:
            while (job := self._client.get(job_id, linearizable=True)).last_execution_id is None:
                if never_runs(job):
                    return Outcome(False, f"job {job.id} is {job.state} and has not run", f"raftsched why {job.id}")
                self._pause(f"job {job.id} is {job.state}")
        except JobNotFound as error:
            if not removed.has_succeeded(error):
                raise
            return Outcome(True, error.message)
        return self.executions([job.last_execution_id])

    def trigger(self, job: int | str, started: Triggered) -> Outcome:
        if started.execution_id is not None:
            return self.executions([started.execution_id])
        start, end = started.scheduled_for, started.scheduled_for + timedelta(milliseconds=1)
        while not started.skipped:
            found = next(self._client.occurrences(job, start=start, end=end, linearizable=True), None)
            if found and found.execution:
                return self._outcome_of([found.execution])
            if not (found and found.queued):
                break
            self._pause("the run waits in the job's overlap queue")
        return Outcome(False, "the run was skipped")

    def executions(self, ids: Iterable[int]) -> Outcome:
        return self._outcome_of([self._execution(one) for one in ids])

    def _execution(self, execution_id: int) -> Execution:
        try:
            return self._client.get_execution(execution_id, linearizable=True)
        except ExecutionNotFound as error:
            if not removed.has_succeeded(error):
                raise
        return execution_value(execution_pb2.Execution(id=execution_id, state=execution_pb2.EXECUTION_STATE_SUCCEEDED))

    def backfill(self, backfill: Backfill) -> Outcome:
        while backfill.state is BackfillState.RUNNING:
            self._pause(f"started {backfill.fired:,} of {backfill.total - backfill.passed_over:,} runs")
            backfill = self._client.get_backfill(backfill.id, linearizable=True)
        if backfill.state is BackfillState.CANCELLED:
            return Outcome(False, f"backfill {backfill.id} was cancelled after {backfill.fired:,} runs")
        times = self._client.occurrences(backfill.job_id, start=backfill.start, end=backfill.end, linearizable=True)
        runs = (one.execution for one in times if one.execution)
        return self._outcome_of([run for run in runs if _belongs_to(run, backfill)])

    def workflow(self, workflow: int | str, scheduled_for: datetime | None = None) -> Outcome:
        workflow = self._client.get_workflow(workflow, linearizable=True).id
        while (run := self._client.workflow_run(workflow, scheduled_for, linearizable=True)).state in _IN_PROGRESS:
            if run.state is RunState.RUNNING:
                scheduled_for = run.scheduled_for
            self._pause(f"nodes: {_totals(run.counts.items())}")
        summary = f"the run is {run.state}; nodes: {_totals(run.counts.items())}"
        if run.state is RunState.SUCCEEDED:
            return Outcome(True, summary)
        return Outcome(False, summary, f"raftsched workflow get {workflow} --at {to_json_value(run.scheduled_for)}")

    def ended(self, run: Execution, prefix: str = "") -> Execution:
        if self._prints_output:
            self._print_output(run)
        while run.state not in _ENDS:
            run = self._execution(run.id)
            if run.state not in _ENDS:
                self._pause(prefix + _describe_state(run))
        return run

    def _print_output(self, run: Execution) -> None:
        while run.state not in _ENDS and not run.attempts:
            self._pause(_describe_state(run))
            run = self._execution(run.id)
        try:
            print_output(self._client.output(run.id, follow=True))
        except ExecutionNotFound as error:
            if not removed.has_succeeded(error):
                raise

    def _outcome_of(self, runs: Sequence[Execution]) -> Outcome:
        ended = [self.ended(run, f"{done:,} of {len(runs):,} done; " if done else "") for done, run in enumerate(runs)]
        failed = next((run for run in ended if run.state is not ExecutionState.SUCCEEDED), None)
        totals = _totals(Counter(run.state for run in ended).items()) or "none"
        summary = _describe_state(ended[0]) if len(ended) == 1 else f"executions: {totals}"
        return Outcome(failed is None, summary, f"raftsched execution get {failed.id}" if failed else "")

    def _pause(self, message: str) -> None:
        self._show(message)
        time.sleep(pause_after_s(time.monotonic() - self._began_s))


def check_follow(connection: Connection, follow: bool) -> None:
    """Call it before the work is started."""
    if follow and connection.as_json:
        raise click.UsageError("--follow prints text; with --json, use --wait, or `raftsched execution logs`")


def finish_command(
    connection: Connection,
    response: Any,
    follow: Callable[[Waiter], Outcome],
    *,
    wait: bool,
    prints_output: bool = False,
    namespace: str = "",
) -> None:
    """Finishes a command that has started work: prints `response` if --json is set, and implements --wait.

    With `wait`, `follow` blocks until the work has finished. Its outcome is printed, or added to the JSON under
    `waited`, and a failure exits with 1. `prints_output` implies `wait`.
    """
    if not (wait or prints_output):
        if connection.as_json:
            print_json(response)
        return
    with (
        connection.client(namespace) as client,
        progress(connection, "waiting", has_status_line=not prints_output) as show,
    ):
        try:
            outcome = follow(Waiter(client, show, prints_output=prints_output))
        except KeyboardInterrupt:
            raise Failure("the wait was interrupted", exit_code=INTERRUPTED, advice=_INTERRUPTED_ADVICE) from None
        except RaftschedError as error:
            failure = failure_of(error, connection.addresses)
            failure.message = f"the work was started, but its outcome is unknown: {failure.message}"
            failure.advice = "check before you start it again: raftsched execution list"
            raise failure from error
    print_response(
        connection,
        {**to_json_value(response), "waited": outcome},
        escape_controls(outcome.summary) + (f"\n  {outcome.command}" if outcome.command else ""),
    )
    if not outcome.succeeded:
        raise SystemExit(ERROR)


def _belongs_to(run: Execution, backfill: Backfill) -> bool:
    is_later = bool(run.fire_time and backfill.create_time and run.fire_time >= backfill.create_time)
    return is_later and run.cause in (ExecutionCause.BACKFILL, ExecutionCause.REPLAY)


def _describe_state(run: Execution) -> str:
    detail = "" if run.state is ExecutionState.SUCCEEDED else run.wait_reason or cause_line(run.error)
    return f"execution {run.id} is {run.state}" + (f": {detail}" if detail else "")


def _totals(counts: Iterable[tuple[str, int]]) -> str:
    return ", ".join(f"{count:,} {state}" for state, count in sorted(counts))
