"""The workload during an upgrade: jobs that recur every second, and a worker and a calling program of each release."""

from collections import Counter
from functools import partial
from pathlib import Path

from raftsched.v1 import job_pb2
from tests.checker import Accepted, Run, check
from tests.cluster.ledger import recorded_job
from tests.cluster.processes import Process, now_ms
from tests.released.mixed import NEW, MixedCluster
from tests.waiting import TIMEOUT_SCALE, until

# The longest delay from due time to start. It covers an election, a lease lost with its node, and a busy machine.
ALLOWANCE_MS = int(60_000 * TIMEOUT_SCALE)
# Besides the shared queue, each worker has one of its own, with one of the jobs. Nothing divides a light load evenly:
# the node that asks first gets all that its workers have credit for, so one worker may get none of the shared jobs.
OWN_QUEUES = ("old", "new")


class Load:
    """The running workload. The constructor starts it, with `per_second` jobs that each recur every second."""

    def __init__(self, cluster: MixedCluster, old: str, *, per_second: int, new: str = NEW) -> None:
        self._cluster = cluster
        self._keys = [f"tick {number}" for number in range(per_second)]
        self._callers = []
        for name, python in zip(OWN_QUEUES, (old, new), strict=True):
            queues = "--queue=default", f"--queue={name}"
            cluster.start_worker(f"worker-{name}", "--concurrency=100", *queues, python=python)
            command = [python, "-m", "tests.released.caller", name, *cluster.addresses.values()]
            caller = Process(f"caller-{name}", command, cluster.directory / "logs" / f"caller-{name}.log", {})
            cluster.workers[caller.name] = caller
            self._callers.append(caller)
            caller.start()
        cluster.api.create_batch(self._jobs())
        self._created_ms = now_ms()
        self.wait_progress()

    def _jobs(self) -> list[job_pb2.Job]:
        jobs = list(map(recorded_job, self._keys))
        for job in jobs:
            job.cron.expression = "* * * * * *"
            job.catch_up, job.overlap = job_pb2.CATCH_UP_POLICY_ALL, job_pb2.OVERLAP_POLICY_ALLOW
        for job, queue in zip(jobs, OWN_QUEUES, strict=False):
            job.queue = queue
        return jobs

    def wait_progress(self) -> None:
        """Waits until both workers have logged further runs, and both callers have made further calls."""
        files = [*self._cluster.runs_directory.iterdir(), *(caller.log_path for caller in self._callers)]
        for file, size in {file: file.stat().st_size for file in files}.items():
            until(partial(self._has_grown, file, size), f"the worker or caller with {file.name} makes progress", 60)

    def _has_grown(self, file: Path, size: int) -> bool:
        for process in self._cluster.workers.values():
            process.require_alive()
        return file.stat().st_size > size

    def finish(self) -> None:
        """Stops the callers. Asserts that no call failed, and that no run so far was lost, early or duplicated."""
        self.wait_progress()
        for caller in self._callers:
            assert caller.terminate(60) == 0, caller.tail()
        lines = [line for caller in self._callers for line in caller.log_path.read_text().splitlines()]
        called = {line.removeprefix("job: ") for line in lines if line.startswith("job: ")}
        ticks = range(self._created_ms // 1_000 * 1_000 + 1_000, now_ms(), 1_000)

        def is_tick(run: Run) -> bool:
            return run.key not in called and run.scheduled_for_ms in ticks

        def all_runs() -> list[Run] | None:
            runs = self._cluster.runs()
            done = {
                (run.key, run.scheduled_for_ms) for run in runs if run.completed and (run.key in called or is_tick(run))
            }
            return runs if len(done) == len(called) + len(self._keys) * len(ticks) else None

        runs = until(all_runs, "every job and tick has run", 90, every_s=1.0)
        accepted = [Accepted(key, ticks) for key in self._keys]
        report = check(accepted, filter(is_tick, runs), allowance_ms=ALLOWANCE_MS, read_ms=now_ms() + ALLOWANCE_MS)
        report.require_clean()
        print(f"{len(ticks)} s, {len(called)} jobs of callers; {report.summary()}")
        assert not [run for run in runs if run.started_ms < run.scheduled_for_ms]
        successes = Counter((run.key, run.scheduled_for_ms) for run in runs if run.completed)
        assert not [occurrence for occurrence, count in successes.items() if count > 1]
        _require_order({run.key: run for run in runs if run.completed and run.key in called})
        self._cluster.operate("verify")


def _require_order(successes: dict[str, Run]) -> None:
    for key, run in successes.items():
        assert run.attempt == (2 if key.endswith("retried") else 1)
        if key.endswith("second"):
            assert successes[key.replace("second", "first")].ended_ms <= run.started_ms
