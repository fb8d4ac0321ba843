"""Fills a store with many daily jobs and their past executions, for bench.lists.

Jobs, failures and running executions are created by real commands. Successful executions are written directly, in the
state machine's format, because firing and leasing 100 million of them would take half an hour.
"""

from pathlib import Path

import numpy as np

from bench.support.fill import BATCH, COMMIT_EVERY, Registry, profile
from raftsched.api.jobs.settings import job_settings, profile_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import levels
from raftsched.model.limits import DAY_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.results import Leased, SessionOpened
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.v1 import job_pb2

NAMED_EVERY = 100
FAILURES_PER_DAY = 500
RUNNING = 50


class History(Registry):
    """A store at the highest level (feature version), with one open worker session."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        for level in range(self.machine.level + 1, levels.HIGHEST + 1):
            self.apply(Command(set_level={"level": level, "release": levels.RELEASE_OF_LEVEL[level]}))
        opened = self.apply(Command(open_session={"worker": "bench", "queues": ["default"], "ttl_ms": 60_000}))
        assert isinstance(opened, SessionOpened), opened
        self.session = opened.session
        self.context = self.machine._context

    def fill(self, jobs: int, days: int) -> None:
        """Adds `jobs` daily jobs, and `days` days of their executions.

        The running executions get the lowest ids, and each day's failures get lower ids than its successes. A
        newest-first search must therefore pass many successes to find them.
        """
        self._add_daily(jobs, self.now_ms + (days + 1) * DAY_MS)
        self.add_due(RUNNING, "slow")
        self.lease(RUNNING)
        first = 0
        for _ in range(days):
            self.now_ms += DAY_MS
            self._add_failures()
            first = self._add_successes(jobs, first)
        for job in range(1, jobs + 1, COMMIT_EVERY):
            self._link(job, min(COMMIT_EVERY, jobs + 1 - job), first + job - 1)
            self.machine.commit()

    def add_due(self, count: int, handler: str) -> None:
        self.apply(Command(create_jobs={"profiles": [profile(handler)], "jobs": [{"due_ms": self.now_ms}] * count}))

    def lease(self, count: int) -> Leased:
        self.apply(Command(fire={"shards": range(keys.SHARDS), "limit": count}))
        leased = self.apply(Command(lease={"session": self.session, "queues": ["default"], "limit": count}))
        assert isinstance(leased, Leased), leased
        assert len(leased.executions) == count
        return leased

    def _add_daily(self, jobs: int, due_ms: int) -> None:
        command = Command()
        create = command.create_jobs
        create.profiles.append(profile_bytes(job_settings(job_pb2.Job(handler="daily"), recurring=True)))
        create.schedules.add(schedule=command_pb2.Schedule(every_ms=DAY_MS).SerializeToString())
        for _ in range(BATCH):
            create.jobs.add(schedule=1, due_ms=due_ms)
        for done in range(0, jobs, BATCH):
            del create.jobs[jobs - done :]
            for number in range(0, len(create.jobs), NAMED_EVERY):
                create.jobs[number].name = f"report-{done + number + 1}"
            self.apply(command)
            if done % COMMIT_EVERY == 0:
                self.machine.commit()
        assert self.machine.counters.jobs == jobs

    def _add_failures(self) -> None:
        self.add_due(FAILURES_PER_DAY, "fragile")
        leased, command = self.lease(FAILURES_PER_DAY), Command()
        for execution in leased.executions:
            error_class = "TimeoutError" if execution % 10 else "KeyError"
            error = f"{error_class}: order {execution} got no response"
            command.fail.failures.add(
                token=leased.token, execution=execution, error=error, error_classes=[error_class], permanent=True
            )
        self.apply(command)

    def _add_successes(self, jobs: int, first_before: int) -> int:
        """Adds a successful execution for each job, and returns the first new id.

        `first_before` is the previous day's first id, or 0.
        """
        now_ms, first = self.now_ms, self.context.state.executions + 1
        lease = {"attempt": 1, "session": self.session, "token": 1, "leased_ms": now_ms}
        for done in range(0, jobs, COMMIT_EVERY):
            count = min(COMMIT_EVERY, jobs - done)
            zeros = np.zeros(count, np.int64)
            fired = ExecutionBatch.new(
                first + done,
                job=arrays.id_range(1 + done, count),
                previous=arrays.id_range(first_before + done, count) if first_before else zeros,
                scheduled_for_ms=zeros + now_ms,
                payload_bytes=zeros,
                profile=zeros + 1,
                fired_ms=now_ms,
            )
            self.context.executions.append(
                fired.changed(tails={}, status=ExecutionState.SUCCEEDED, started_ms=now_ms, ended_ms=now_ms, **lease)
            )
            self.context.feed.changes.clear()
            self.context.state.executions += count
            self.machine.commit()
        return first

    def _link(self, job: int, count: int, execution: int) -> None:
        writer, job_keys = self.context.writer, id_columns.pack_id_range(job, count)
        pairs = zip(job_table.get_all(writer, job_keys), id_columns.pack_id_range(execution, count), strict=True)
        job_table.put_heads(writer, job_keys, [rows.changed_job(row, last_execution=key) for row, key in pairs])
