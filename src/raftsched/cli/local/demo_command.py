"""`raftsched demo`: starts three nodes and two workers, kills the leader while jobs run, and checks that
none is lost.
"""

import shutil
import signal
import tempfile
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import FrameType

import click

from raftsched.cli.local import demo_record
from raftsched.cli.local.cluster import LocalCluster, PortTaken, WaitTimedOut
from raftsched.cli.local.demo_checks import (
    Check,
    agreement_check,
    check_jobs,
    repetition_check,
)
from raftsched.cli.local.demo_jobs import (
    CRON_PERIODS_S,
    DOOMED_HANDLER,
    DOOMED_JOBS,
    FLAKY_HANDLER,
    FLAKY_JOBS,
    NAMESPACE,
    ONCE_HANDLER,
    ONCE_JOBS,
    TICK_HANDLER,
    Registered,
    once_jobs,
    register,
)
from raftsched.cli.local.processes import ProcessEnded, free_ports
from raftsched.cli.printing.exit_codes import USAGE, Failure, exit_on_failure
from raftsched.cli.printing.output import print_table
from raftsched.client import NO_TLS, ClusterStatus, JobState, SyncClient
from raftsched.client.errors import JobRunning

NODES = 3
WORKERS = 2
# The demo's timeline, in seconds after the first job is due.
JOBS_PERIOD_S = 20.0
KILL_AFTER_S = 5.0
RESTART_AFTER_S = 11.0

# The timeout of each wait. On a busy machine, starting a node alone can take ten seconds.
_WITHIN_S = 60.0
_PROGRESS_EVERY_S = 2.0
_LEAD_S = 2.0


@click.command("demo")
@click.option(
    "--data",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Empty or new directory for the data and logs.  [default: a temporary directory, kept only on failure]",
)
def demo(directory: Path | None) -> None:
    """Show that no job is lost when the leader is killed.

    The demo takes half a minute. It starts three nodes and two workers on this machine and registers several hundred
    jobs: one-off, recurring, flaky and failing. While the jobs run, it kills the leader with SIGKILL and restarts it.
    Finally it compares the cluster's record of each job with the workers' own log.

    \b
    Exit codes: 0 all checks passed, 1 a check failed (see the table and the logs), 2 wrong usage.

    \b
    Examples:
      raftsched demo
      raftsched demo --data ./demo-data
    """
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _interrupt)
    with exit_on_failure(as_json=False):
        data = _prepare(directory)
        try:
            checks = _Demo(data).run()
        except (PortTaken, ProcessEnded, WaitTimedOut) as error:
            raise Failure(str(error)) from error
        print_table(
            ("", "check", "expected", "found"),
            (("ok" if one.passed else "FAILED", one.what, one.expected, one.found) for one in checks),
            empty="",
            title="\nverdict",
        )
        if not all(one.passed for one in checks):
            raise Failure("some checks failed", advice=f"read the logs in {data / 'logs'}")
        click.echo("\nNothing was lost.")
        if directory is None:
            shutil.rmtree(data)


class _Demo:
    """One run of the demo. `run` lists its steps in order."""

    def __init__(self, directory: Path) -> None:
        self._record = directory / "runs.jsonl"
        self._directory = directory
        self._cluster = LocalCluster(directory, free_ports(NODES), "demo")
        self._began_s = time.monotonic()
        self._printed_s = 0.0

    def run(self) -> list[Check]:
        """Runs the demo and returns its checks. All child processes have exited by then."""
        with (
            self._cluster as cluster,
            SyncClient(list(cluster.addresses.values()), NAMESPACE, timeout_s=_WITHIN_S, credentials=NO_TLS) as client,
        ):
            self._start()
            first_run = datetime.now(UTC) + timedelta(seconds=_LEAD_S)
            period = timedelta(seconds=JOBS_PERIOD_S)
            registered = register(client, first_run, period)
            jobs_begin_s = time.monotonic() + _LEAD_S
            self._print(
                f"registered {ONCE_JOBS} one-off jobs over the next {JOBS_PERIOD_S:.0f} s, {len(CRON_PERIODS_S)} cron "
                f"jobs, {FLAKY_JOBS} jobs that fail at first, {DOOMED_JOBS} that always fail"
            )
            self._watch_until(jobs_begin_s + KILL_AFTER_S)
            killed = self._kill_leader()
            repeated = client.create_many(once_jobs(first_run, period), request_id="demo-once")
            self._print(
                "sent the batch of one-off jobs again with the same request_id, which must create no duplicates"
            )
            self._watch_until(jobs_begin_s + RESTART_AFTER_S)
            self._restart(killed)
            self._watch_until(jobs_begin_s + JOBS_PERIOD_S)
            self._cancel_crons(client, registered)
            self._wait_until_idle(client)
            checks = self._run_checks(client, registered)
            checks.insert(0, repetition_check(registered, repeated))
            self._print("stopping workers and nodes with SIGTERM")
            problems = cluster.stop()
        checks.append(
            Check(
                "all processes drained and exited cleanly",
                "exit status 0",
                "; ".join(problems) or "exit status 0",
                not problems,
            )
        )
        return checks

    def _start(self) -> None:
        cluster = self._cluster
        self._print(f"data and logs are in {self._directory}")
        cluster.start_nodes()
        for number, address in cluster.addresses.items():
            self._print(f"node {number} started: {address}, process {cluster.nodes[number].pid}")
        leader = cluster.wait_for(lambda: cluster.serving() and cluster.leader(), _WITHIN_S, "the first election")
        self._print(f"three nodes are up, node {leader} leads")
        for number in range(1, WORKERS + 1):
            arguments = ["raftsched.cli.local.demo_handlers:app", "--name", f"demo-worker-{number}"]
            worker = cluster.start_worker(
                f"worker {number}", arguments, {demo_record.RECORD_VARIABLE: str(self._record)}
            )
            self._print(f"worker {number} started: process {worker.pid}")

    def _kill_leader(self) -> int:
        cluster = self._cluster
        killed = cluster.wait_for(cluster.leader, _WITHIN_S, "finding the leader")
        pid = cluster.nodes[killed].pid
        cluster.nodes[killed].kill()
        killed_s = time.monotonic()
        self._print(f"KILLED the leader: node {killed}, process {pid}, kill -9")

        def successor() -> int | None:
            leader = cluster.leader()
            return leader if leader != killed else None

        leader = cluster.wait_for(successor, _WITHIN_S, "the election of a new leader")
        self._print(f"node {leader} leads after {time.monotonic() - killed_s:.1f} s; two of three nodes continue")
        return killed

    def _restart(self, number: int) -> None:
        cluster = self._cluster
        leader = cluster.wait_for(cluster.leader, _WITHIN_S, "finding the leader")
        before = cluster.wait_for(lambda: cluster.status(leader), _WITHIN_S, "asking the leader")
        cluster.nodes[number].start()
        started_s = time.monotonic()
        self._print(f"node {number} started again: process {cluster.nodes[number].pid}")

        def caught_up() -> bool:
            own = cluster.status(number)
            return own is not None and own.applied_index >= before.commit_index and cluster.serving()

        cluster.wait_for(caught_up, _WITHIN_S, f"the catch-up of node {number}")
        self._print(f"node {number} has caught up after {time.monotonic() - started_s:.1f} s: three nodes are up")

    def _cancel_crons(self, client: SyncClient, registered: Registered) -> None:
        for job_id in registered.ticking:

            def cancelled(job_id: int = job_id) -> bool:
                try:
                    client.cancel(job_id)
                except JobRunning:
                    return False
                return True

            self._cluster.wait_for(cancelled, _WITHIN_S, "cancelling a cron between two runs of it")
        self._print("cancelled the crons")

    def _wait_until_idle(self, client: SyncClient) -> None:
        """Waits until no job is scheduled or active any more."""

        def is_idle() -> bool:
            waiting = (client.list(state=state, page_size=1) for state in (JobState.SCHEDULED, JobState.ACTIVE))
            return not any(next(jobs, None) for jobs in waiting)

        try:
            self._cluster.wait_for(is_idle, _WITHIN_S, "the end of all jobs")
        except WaitTimedOut as error:
            # The demo continues, so that the checks can name the unfinished jobs.
            self._print(str(error))
        else:
            self._print("nothing waits or runs any more")

    def _run_checks(self, client: SyncClient, registered: Registered) -> list[Check]:
        cluster = self._cluster
        runs = demo_record.read(self._record)

        def statuses_at_one_index() -> dict[int, ClusterStatus] | None:
            statuses = cluster.statuses()
            indexes = {status.applied_index for status in statuses.values()}
            return statuses if len(statuses) == NODES and len(indexes) == 1 else None

        # Even an idle cluster appends entries, so a second look could find the nodes at different indexes.
        statuses = cluster.wait_for(statuses_at_one_index, _WITHIN_S, "equal log indexes on all nodes")
        return [*check_jobs(client, registered, runs), agreement_check(statuses, NODES)]

    def _watch_until(self, moment_s: float) -> None:
        """Prints the jobs' progress, taken from the workers' log, until the monotonic time `moment_s`."""

        def over() -> bool:
            if time.monotonic() - self._printed_s >= _PROGRESS_EVERY_S:
                self._print_progress()
            return time.monotonic() >= moment_s

        self._cluster.wait_for(over, moment_s - time.monotonic() + _WITHIN_S, "waiting")

    def _print_progress(self) -> None:
        runs = demo_record.read(self._record)
        once = len({run.job_id for run in runs if run.handler == ONCE_HANDLER})
        ticks = sum(run.handler == TICK_HANDLER for run in runs)
        attempts = sum(run.handler in {FLAKY_HANDLER, DOOMED_HANDLER} for run in runs)
        self._print(
            f"ran so far: {once} of {ONCE_JOBS} one-offs, {ticks} cron ticks, {attempts} attempts of failing jobs"
        )

    def _print(self, text: str) -> None:
        self._printed_s = time.monotonic()
        click.echo(f"{self._printed_s - self._began_s:6.1f} s  {text}")


def _interrupt(_number: int, _frame: FrameType | None) -> None:
    # The signal is treated like Ctrl-C, so that the child processes are killed on the way out.
    raise KeyboardInterrupt


def _prepare(directory: Path | None) -> Path:
    if directory is None:
        return Path(tempfile.mkdtemp(prefix="raftsched-demo-"))
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        raise Failure(f"{directory} is not empty: the demo needs an empty directory", exit_code=USAGE)
    return directory.resolve()
