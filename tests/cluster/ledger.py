"""Records the jobs that a test creates, and checks at the end that they ran correctly.

The check passes these jobs, the workers' run logs and the cluster's executions and skips to tests/checker.py.
"""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import grpc
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.model.retry import SHUTDOWN_CLASS
from raftsched.v1 import execution_pb2, job_pb2
from tests.checker import Accepted, Completion, Report, Run, Skip, check
from tests.cluster.harness import Cluster
from tests.cluster.processes import now_ms
from tests.waiting import DEADLINE_S, until

HANDLER = "record"

# A tick that came due less than this long before a cancel may not have fired, even in a cluster without a backlog.
CANCEL_RACE_MS = 2_000

REASONS = {
    execution_pb2.SKIP_REASON_OVERLAP: "OVERLAP",
    execution_pb2.SKIP_REASON_CATCH_UP: "CATCH_UP",
    execution_pb2.SKIP_REASON_CANCELLED: "CANCELLED",
}


def timestamp(time_ms: int) -> Timestamp:
    """The instant `time_ms` milliseconds after the epoch."""
    moment = Timestamp()
    moment.FromMilliseconds(time_ms)
    return moment


def recorded_job(key: str, *, sleep_ms: int = 0, failures: int = 0, blocked_by: str = "") -> job_pb2.Job:
    """Returns a job without a schedule for the handler in handlers.py, which logs each run under `key`.

    Each run sleeps for `sleep_ms`, and then waits while the file `blocked_by` exists. The first `failures` attempts
    fail.
    """
    payload = {"key": key, "sleep_ms": sleep_ms, "failures": failures, "blocked_by": blocked_by}
    job = job_pb2.Job(handler=HANDLER, payload=json.dumps(payload).encode())
    job.retry.initial_backoff.FromMilliseconds(200)
    return job


@dataclass(slots=True)
class _Entry:
    accepted: Accepted
    job_id: int = 0
    every_ms: int = 0
    requested_ms: int = 0
    confirmed_ms: int = 0


@dataclass(slots=True)
class Ledger:
    """The jobs of one test on one cluster."""

    cluster: Cluster
    entries: dict[str, _Entry] = field(default_factory=dict)

    def once(self, key: str, run_at_ms: int, **behaviour: int | str) -> int:
        """Creates a one-off; returns its id."""
        return self.batch({key: run_at_ms}, **behaviour)[0]

    def batch(self, run_at_ms: dict[str, int], **behaviour: int | str) -> Sequence[int]:
        """Creates a one-off for each key, all in one call, and returns their ids.

        `behaviour` goes to `recorded_job`.
        """
        jobs = []
        for key, time_ms in run_at_ms.items():
            job = recorded_job(key, **behaviour)
            job.run_at.CopyFrom(timestamp(time_ms))
            jobs.append(job)
        # If the call fails, it is unknown whether these jobs exist.
        for key, time_ms in run_at_ms.items():
            self.entries[key] = _Entry(Accepted(key, [time_ms], confirmed=False))
        job_ids = self.cluster.api.create_batch(jobs)
        confirmed_ms = now_ms()
        # The cluster stores a `run_at` in the past as the creation time, so that time must be read back.
        stored_ms = self._stored_run_at_ms(job_ids) if min(run_at_ms.values()) <= confirmed_ms else {}
        for key, job_id in zip(run_at_ms, job_ids, strict=True):
            entry = self.entries[key]
            entry.job_id = job_id
            due_ms = run_at_ms[key] if run_at_ms[key] > confirmed_ms else stored_ms[job_id]
            assert run_at_ms[key] <= due_ms <= max(confirmed_ms, run_at_ms[key]), f"{key} is due at {due_ms}"
            entry.accepted = replace(entry.accepted, targets_ms=[due_ms], confirmed=True)
        return job_ids

    def _stored_run_at_ms(self, job_ids: Sequence[int]) -> dict[int, int]:
        api = self.cluster.api
        jobs = api.list_jobs(handler=HANDLER) if len(job_ids) > 1 else map(api.get, job_ids)
        return {job.id: job.run_at.ToMilliseconds() for job in jobs}

    def recurring(
        self,
        key: str,
        every_s: int,
        *,
        catch_up: job_pb2.CatchUpPolicy = job_pb2.CATCH_UP_POLICY_LATEST,
        overlap: job_pb2.OverlapPolicy = job_pb2.OVERLAP_POLICY_SKIP,
        expected_skips: Sequence[str] = (),
        **behaviour: int,
    ) -> int:
        """Creates a cron job that ticks every `every_s` seconds, and returns its id. `every_s` must divide 60."""
        assert 60 % every_s == 0
        job = recorded_job(key, **behaviour)
        job.cron.expression = f"*/{every_s} * * * * *"
        job.catch_up = catch_up
        job.overlap = overlap
        requested_ms = now_ms()
        entry = _Entry(
            Accepted(key, [], confirmed=False, expected_skips=frozenset(expected_skips)),
            every_ms=every_s * 1_000,
            requested_ms=requested_ms,
        )
        self.entries[key] = entry
        entry.job_id = self.cluster.api.create(job).job.id
        entry.confirmed_ms = now_ms()
        entry.accepted = replace(entry.accepted, confirmed=True)
        return entry.job_id

    def cancel_recurring(self) -> None:
        """Cancels all recurring jobs. Retries a cancel that is refused because an execution is running."""
        for entry in self.entries.values():
            if entry.every_ms and entry.accepted.cancel_requested_ms is None:
                self.cluster.wait_caught_up()
                entry.accepted = replace(entry.accepted, cancel_requested_ms=now_ms())
                until(lambda entry=entry: self._cancelled(entry), f"{entry.accepted.key} is cancelled")  # type: ignore[misc]

    def _cancelled(self, entry: _Entry) -> bool:
        try:
            self.cluster.api.cancel(entry.job_id)
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.FAILED_PRECONDITION:
                raise
            return False
        entry.accepted = replace(entry.accepted, cancel_confirmed_ms=now_ms())
        return True

    def completed(self) -> int:
        """Counts the distinct occurrences that have a successful run in the workers' logs."""
        return len({(run.key, run.scheduled_for_ms) for run in self.cluster.runs() if run.completed})

    def one_offs_done(self) -> bool:
        """Whether every one-off has a successful run in the workers' logs."""
        ended = {run.key for run in self.cluster.runs() if run.completed}
        return all(key in ended for key, entry in self.entries.items() if not entry.every_ms and entry.job_id)

    def _was_released(self, run: Run, stored: set[int]) -> bool:
        """Whether the cluster has recorded that a graceful stop of the worker interrupted the run."""
        if run.ended_ms is not None or run.execution not in stored:
            return False
        request = execution_pb2.GetExecutionRequest(id=run.execution, read=job_pb2.ReadOptions(linearizable=True))
        found = self.cluster.api.call(lambda node: node.executions.GetExecution(request, timeout=DEADLINE_S))
        return any((one.token, one.error_class) == (run.token, SHUTDOWN_CLASS) for one in found.execution.attempts)

    def check(self, allowance_ms: int, *, bounded_extra_runs: bool = True) -> Report:
        """Returns `report`, and asserts that it has no findings."""
        report = self.report(allowance_ms, bounded_extra_runs=bounded_extra_runs)
        report.require_clean()
        return report

    def report(self, allowance_ms: int, *, bounded_extra_runs: bool = True) -> Report:
        """Reads all executions and skips from the cluster, and returns the checker's report.

        Call it when the cluster has no backlog, because every occurrence that was due before now must have run.
        """
        completions, skips, lost_leases = [], [], {}
        stored: set[int] = set()
        created = [(key, entry) for key, entry in self.entries.items() if entry.job_id]
        of_job = defaultdict(list)
        for execution in self.cluster.api.executions():
            of_job[execution.job_id].append(execution)
        for key, entry in created:
            lost_leases[key] = sum(execution.lost_leases for execution in of_job[entry.job_id])
            for execution in of_job[entry.job_id]:
                stored.add(execution.id)
                scheduled_for_ms = execution.scheduled_for.ToMilliseconds()
                if execution.state == execution_pb2.EXECUTION_STATE_SUCCEEDED:
                    completions.append(Completion(key, scheduled_for_ms, execution.id, execution.token))
                elif execution.state == execution_pb2.EXECUTION_STATE_CANCELLED:
                    skips.append(Skip(key, scheduled_for_ms, scheduled_for_ms, 1, "CANCELLED"))
            if entry.every_ms:
                skips += [_skip(key, skip) for skip in self.cluster.api.skips(entry.job_id)]
        return check(
            [_with_targets(entry) for entry in self.entries.values()],
            [replace(run, snoozed=True) if self._was_released(run, stored) else run for run in self.cluster.runs()],
            allowance_ms=allowance_ms,
            read_ms=now_ms() + allowance_ms,
            completions=completions,
            skips=skips,
            lost_leases=lost_leases if bounded_extra_runs else None,
        )


def _skip(key: str, skip: execution_pb2.SkippedOccurrence) -> Skip:
    first_ms, last_ms = skip.scheduled_for.ToMilliseconds(), skip.last_scheduled_for.ToMilliseconds()
    return Skip(key, first_ms, last_ms, skip.count, REASONS[skip.reason])


def _with_targets(entry: _Entry) -> Accepted:
    """Returns the job with the ticks at which it must and may run.

    The create and the cancel each took effect at an unknown moment between request and response, so the ticks near them
    are optional. The other ticks between them are required.
    """
    if not entry.every_ms:
        return entry.accepted
    every_ms, accepted = entry.every_ms, entry.accepted
    assert accepted.cancel_requested_ms is not None, f"{accepted.key} still recurs"
    assert accepted.cancel_confirmed_ms is not None
    first_ms = entry.requested_ms // every_ms * every_ms + every_ms
    possible = range(first_ms, accepted.cancel_confirmed_ms + every_ms, every_ms)
    required = range(entry.confirmed_ms, accepted.cancel_requested_ms - CANCEL_RACE_MS)
    return replace(
        accepted,
        targets_ms=[tick for tick in possible if tick in required],
        optional_targets_ms=[tick for tick in possible if tick not in required],
        expected_skips=accepted.expected_skips | {"CANCELLED"},
    )
