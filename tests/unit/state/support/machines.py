"""Defines Node, a state machine that tests apply commands to directly, and checks the invariants of its store."""

import struct
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, TypeVar
from unittest import mock

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import RaftschedError
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.suspicion import is_queued_apart
from raftsched.model.transitions import TERMINAL, ExecutionState
from raftsched.state.machine import Machine
from raftsched.state.results import (
    Acknowledged,
    Effects,
    JobsCreated,
    Leased,
    LeasedMany,
    Reclaimed,
    Rejected,
    Result,
    SessionOpened,
)
from raftsched.state.scheduler.limits import _is_of_tenant, key_slot, slots_of
from raftsched.state.scheduler.shares.accounts import Accounts
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import TABLE_NAMES, Store
from raftsched.store.executions.families import NEVER_MS
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import dormancy, job_table, key_holders, key_rows, standing_rows
from raftsched.store.meta import meta_keys
from raftsched.store.meta.meta_keys import META_STANDING
from raftsched.store.queues import circuit_rows, limit_rows
from raftsched.store.writer import Writer
from raftsched.v1 import job_pb2
from raftsched.v1.execution_pb2 import EXECUTION_CAUSE_REPLAY
from tests.unit.levels import raise_level
from tests.unit.state.support.deferred import check_deferred
from tests.unit.state.support.due_entries import due_entries
from tests.unit.state.support.interned import check_interned
from tests.unit.state.support.queue_stats import check_queue_stats
from tests.unit.state.support.searches import check_index
from tests.unit.state.support.stored_counts import check_stored_counts
from tests.unit.state.support.stored_ready import stored_ready

START_MS = 1_800_000_000_000
MINUTE_MS = 60_000
QUEUE = "default"
R = TypeVar("R")

PENDING = ExecutionState.PENDING
LEASED = ExecutionState.LEASED
RUNNING = ExecutionState.RUNNING
SUCCEEDED = ExecutionState.SUCCEEDED
FAILED = ExecutionState.FAILED
DEAD_LETTER = ExecutionState.DEAD_LETTER
CANCELLED = ExecutionState.CANCELLED
SNOOZED = ExecutionState.SNOOZED

ALL_SHARDS = range(keys.SHARDS)
# The tables that keep rows after all jobs are deleted: interned rows, and data that belongs to no job.
NOT_OF_JOBS = {
    # Retention drops its stale rows when they come due.
    "expiry",
    "feed",
    "schedules",
    "schedule_ids",
    "profiles",
    "profile_ids",
    "interned",
    "ticks",
    "meta",
    "sessions",
    "queue_history",
    "handler_history",
}


def profile(**settings: Any) -> command_pb2.Profile:
    """Returns a valid profile, with these settings overriding the defaults."""
    values: dict[str, Any] = {
        "namespace": "default",
        "handler": "h",
        "queue": QUEUE,
        "max_attempts": 3,
        "initial_backoff_ms": 1_000,
        "max_backoff_ms": 60_000,
        "multiplier": 2.0,
        "overlap": job_pb2.OVERLAP_POLICY_SKIP,
        "catch_up": job_pb2.CATCH_UP_POLICY_LATEST,
    }
    return command_pb2.Profile(**{**values, **settings})


def minute(number: int) -> int:
    """Returns the time `number` minutes after START_MS."""
    return START_MS + number * MINUTE_MS


def minutely(count: int, first: int = 1) -> list[int]:
    """Returns `count` ticks a minute apart, starting `first` minutes after START_MS."""
    return [START_MS + MINUTE_MS * number for number in range(first, first + count)]


def create_command(
    count: int = 1,
    *,
    due_ms: int = START_MS,
    every_ms: int = 0,
    ticks_ms: Sequence[int] = (),
    expression: str = "* * * * *",
    names: Sequence[str] = (),
    payloads: Sequence[bytes] = (),
    key: str = "",
    fingerprint: bytes = bytes(16),
    labels: dict[str, str] | None = None,
    tenants: Sequence[str] = ("",),
    **settings: Any,
) -> command_pb2.CreateJobs:
    """Returns a command for `count` similar jobs, which are assigned to the tenants round-robin.

    The jobs are one-offs unless `every_ms` or `ticks_ms` is given.
    """
    profiles = [profile(**{"tenant": tenant, **settings}) for tenant in tenants]
    command = command_pb2.CreateJobs(profiles=[one.SerializeToString(deterministic=True) for one in profiles])
    if every_ms or ticks_ms:
        schedule = command_pb2.Schedule(every_ms=every_ms) if every_ms else command_pb2.Schedule(expression=expression)
        command.schedules.add(schedule=schedule.SerializeToString(), ticks_ms=ticks_ms)
    for number in range(count):
        command.jobs.add(
            profile=number % len(tenants),
            schedule=len(command.schedules),
            due_ms=due_ms,
            name=names[number] if names else "",
            payload=payloads[number] if payloads else b"",
            labels=labels or {},
        )
    if key:
        command.key_namespace, command.key, command.fingerprint = "default", key, fingerprint
    return command


class Node:
    """A state machine with its store, without Raft. `entries` records every entry that was applied."""

    def __init__(self, directory: Path, node_id: int = 1, level: int = levels.HIGHEST) -> None:
        self.directory = directory
        self.node_id = node_id
        self.first_level = level
        self.now_ms = START_MS
        # The request number of the next command.
        self.next_request = 1
        self.entries: list[bytes] = []
        self.effects = Effects()
        self.store = Store(directory, map_size=1 << 30)
        raise_level(self.store, level)
        # The machine must load its state from the rows, not from what `raise_level` has decoded.
        self.store.shared.clear()
        self.machine = Machine(self.store, node_id=node_id)

    def open(self) -> None:
        self.store = Store(self.directory, map_size=1 << 30)
        self.machine = Machine(self.store, node_id=self.node_id)

    def reopen(self) -> None:
        """Reopens the store as after a crash, losing everything that was not committed."""
        self.machine.close()
        self.open()

    def drop_memory(self) -> None:
        """Commits, and loads the state from the store again. Unlike `reopen`, skips the check of the file's pages."""
        self.machine.commit()
        with mock.patch.object(Store, "_check_structure"):
            self.reopen()

    # --- applying ---

    def apply(self, entry: bytes) -> Effects:
        self.entries.append(entry)
        self.effects = self.machine.apply_entry(self.machine.applied_index + 1, 1, entry)
        return self.effects

    def batch(self, *operations: Any) -> list[Result]:
        """Applies several operations in one entry, and returns their results."""
        commands, first = [], self.next_request
        self.next_request += len(operations)
        for request, operation in enumerate(operations, first):
            command = wrapped(operation)
            command.origin, command.request = self.node_id, request
            command.clock_epoch = self.machine.rewind.epoch
            commands.append(command.SerializeToString(deterministic=True))
        effects = self.apply(command_pb2.Entry(now_ms=self.now_ms, commands=commands).SerializeToString())
        assert [request for request, _ in effects.results] == list(range(first, self.next_request))
        return [result for _, result in effects.results]

    def do(self, operation: Any) -> Result:
        return self.batch(operation)[0]

    def want(self, kind: type[R], operation: Any) -> R:
        result = self.do(operation)
        assert isinstance(result, kind), result
        return result

    def refused(self, kind: type[RaftschedError], operation: Any) -> RaftschedError:
        """Asserts that the operation is rejected with this kind of error and changes nothing. Returns the error."""
        before = self.dump()
        result = self.do(operation)
        assert isinstance(result, Rejected), result
        assert isinstance(result.error, kind), result.error
        assert self.dump() == before
        return result.error

    def advance(self, by_ms: int) -> None:
        self.now_ms += by_ms

    def rewind(self, by_ms: int) -> None:
        """Sets the replicated clock back. Later calls of `tick` repair the stored times."""
        self.batch()
        self.now_ms -= by_ms
        self.apply(command_pb2.Entry(now_ms=self.now_ms, rewinds=True).SerializeToString())

    # --- shorthands ---

    def create(self, count: int = 1, **settings: Any) -> list[int]:
        return list(self.want(JobsCreated, create_command(count, **settings)).job_ids)

    def open_session(
        self, *queues: str, ttl_ms: int = 10_000, worker: str = "w", claims_starts: bool = False, run_grace_ms: int = 0
    ) -> int:
        command = command_pb2.OpenSession(worker=worker, queues=queues or (QUEUE,), ttl_ms=ttl_ms)
        command.claims_starts, command.run_grace_ms = claims_starts, run_grace_ms
        return self.want(SessionOpened, command).session

    def fire(self, limit: int = 1_000, shards: Iterable[int] = ALL_SHARDS) -> Result:
        return self.do(command_pb2.Fire(shards=shards, limit=limit))

    def lease(self, session: int, limit: int = 1_000, *queues: str, payload_bytes_limit: int = 0) -> Leased:
        command = command_pb2.Lease(
            session=session, queues=queues or (QUEUE,), limit=limit, payload_bytes_limit=payload_bytes_limit
        )
        return self.want(Leased, command)

    def lease_many(
        self, shares: Sequence[command_pb2.LeaseShare], *queues: str, payload_bytes_limit: int = 0
    ) -> Mapping[int, Leased]:
        command = command_pb2.LeaseMany(
            queues=queues or (QUEUE,), shares=shares, payload_bytes_limit=payload_bytes_limit
        )
        return self.want(LeasedMany, command).leases

    def run(self, session: int, count: int = 1, **settings: Any) -> Leased:
        """Creates due one-off jobs, fires them, and leases them to the session."""
        self.create(count, due_ms=self.now_ms, **settings)
        self.fire()
        leased = self.lease(session)
        assert len(leased.executions) == count
        return leased

    def ack(self, token: int, executions: Sequence[int], started_ms: int = 5, ended_ms: int = 6) -> list[int]:
        return list(self.want(Acknowledged, ack_command(token, executions, started_ms, ended_ms)).stale)

    def start(self, token: int, executions: Sequence[int], started_ms: int = 5) -> list[int]:
        command = command_pb2.Started(started_ms=started_ms)
        command.blocks.add(token=token, executions=id_columns.pack_ids(executions))
        return list(self.want(Acknowledged, command).stale)

    def release(self, token: int, executions: Sequence[int]) -> list[int]:
        command = command_pb2.Release()
        command.blocks.add(token=token, executions=id_columns.pack_ids(executions))
        return list(self.want(Acknowledged, command).stale)

    def fail(self, token: int, executions: Sequence[int], *, error: str = "boom", permanent: bool = False) -> list[int]:
        command = command_pb2.Fail()
        for execution in executions:
            command.failures.add(
                token=token, execution=execution, started_ms=5, ended_ms=6, error=error, permanent=permanent
            )
        return list(self.want(Acknowledged, command).stale)

    def renew(self, session: int, *leased: int, grant_timeout_ms: int = 5_000) -> Result:
        command = command_pb2.Renew(grant_timeout_ms=grant_timeout_ms)
        command.sessions.add(session=session, held_tokens=id_columns.pack_ids(leased))
        return self.do(command)

    def confirm_running(self) -> None:
        """Lets all workers report that their handlers began with their leases, and still run."""
        tokens: dict[int, list[int]] = {}
        for key, value in self.table("leases"):
            session, token = keys.unpack_pair(key)
            self.start(token, id_columns.unpack_ids(rows.LeaseRow.unpack(value).executions))
            tokens.setdefault(session, []).append(token)
        for session, listed in tokens.items():
            self.renew(session, *listed)

    def reclaim(self, limit: int = 1_000, **defaults: int) -> Reclaimed:
        return self.want(Reclaimed, command_pb2.Reclaim(limit=limit, **defaults))

    def reclaim_all(self, limit: int = 1_000, **defaults: int) -> int:
        """Runs a whole retention pass, and returns the number of rows removed."""
        removed = 0
        while True:
            step = self.reclaim(limit, **defaults)
            removed += step.removed
            if step.done:
                return removed

    def tick(self, limit: int = 1_000) -> None:
        self.do(command_pb2.Tick(limit=limit))

    # --- reading ---

    def job(self, job: int) -> rows.JobRow:
        return rows.JobRow.unpack(self._row("jobs", keys.pack_id(job)))

    def execution(self, execution: int) -> rows.ExecutionRow:
        return rows.ExecutionRow.unpack(self._row("executions", keys.pack_id(execution)))

    def state_of(self, execution: int) -> int:
        return self.execution(execution).status

    def executions_of(self, job: int) -> list[rows.ExecutionRow]:
        """Returns the job's executions, newest first."""
        found = []
        number = self.job(job).last_execution
        while number:
            found.append(self.execution(number))
            number = found[-1].previous
        return found

    def skipped(self, job: int) -> list[tuple[int, int, int, int]]:
        """Returns (first time, last time, count, reason) for each of the job's ranges of skipped ticks."""
        found = []
        for key, value in self.table("skipped"):
            owner, first_ms = keys.unpack_pair(key)
            if owner == job:
                row = rows.SkippedRow.unpack(value)
                found.append((first_ms, row.last_scheduled_for_ms, row.count, row.reason))
        return found

    def table(self, name: str) -> list[tuple[bytes, bytes]]:
        if name == "jobs":
            return list(job_table.scan(Writer(self.store)))
        if name == "executions":
            return list(ExecutionReader(Writer(self.store)).scan())
        if name == "results":
            reader = ExecutionReader(Writer(self.store))
            return [(key, result) for key, _ in reader.scan() if (result := reader.result(key)[1:])]
        if name == "due":
            return due_entries(self.machine.view())
        return self._stored(name)

    def dump(self) -> dict[str, list[tuple[bytes, bytes]]]:
        """Returns all rows by table, except the applied position, the counters and the records of rejected commands."""
        tables = {name: self._stored(name) for name in TABLE_NAMES}
        tables["meta"] = [
            row
            for row in tables["meta"]
            if row[0] != meta_keys.META_STATE and not row[0].startswith(meta_keys.META_REFUSED)
        ]
        return tables

    def _stored(self, name: str) -> list[tuple[bytes, bytes]]:
        self.store.write_deferred()
        # Tests read all tables very often, and decoding each as one batch is faster than a checked cursor.
        if not (stored := dict(self.store.write.cursor(table := getattr(self.store.tables, name)))):
            return []
        return [*zip(stored, self.store.codecs[table].decode_all([*stored], [*stored.values()]), strict=True)]

    def _row(self, table: str, key: bytes) -> bytes:
        if table == "jobs":
            return job_table.get_all(Writer(self.store), [key])[0]
        if table == "executions":
            return ExecutionReader(Writer(self.store)).get_all([key])[0]
        value = Writer(self.store).get(getattr(self.store.tables, table), key)
        assert value is not None
        return value

    # --- invariants ---

    def check(self) -> None:
        """Asserts that each execution and job is in exactly the indexes that its state requires."""
        table = cache(self.table)
        jobs = {keys.unpack_id(key): rows.JobRow.unpack(value) for key, value in table("jobs")}
        executions = {keys.unpack_id(key): rows.ExecutionRow.unpack(value) for key, value in table("executions")}
        check_interned(table)
        check_stored_counts(self.machine)
        check_index(self.machine.view())
        check_queue_stats(self.machine)
        self._check_due(jobs, executions)
        self._check_job_keys(jobs, executions, deferred=check_deferred(self.machine, table, executions))
        self._check_standings(jobs, executions)
        self._check_ready(executions)
        self._check_leases(executions)
        self._check_limits(executions)
        self._check_held()
        self._check_sessions()
        self._check_payload_digests()
        dead = {keys.unpack_dead_letter(key)[1:] for key, _ in self.table("dead_letters")}
        assert dead == {
            (row.changed_ms, number)
            for number, row in executions.items()
            if row.status == DEAD_LETTER and not row.replayed_as
        }
        counters = self.machine.counters
        assert counters.dead_letters == len(dead)
        # The counters may exceed the highest ids, because rows may have been removed.
        assert counters.jobs >= max(jobs, default=0)
        assert counters.executions >= max(executions, default=0)
        assert counters.jobs_cancelled == sum(row.state == rows.JOB_CANCELLED for row in jobs.values())
        for row in executions.values():
            assert row.failures <= row.attempt <= row.failures + 1
        users: dict[int, int] = {}
        for job in jobs.values():
            if job.schedule and job.state not in (rows.JOB_CANCELLED, rows.JOB_COMPLETED):
                users[job.schedule] = users.get(job.schedule, 0) + 1
        for schedule, number in (struct.unpack(">IQ", key) for key, skip in self.table("awaiting_ticks") if skip):
            assert (jobs[number].state, jobs[number].schedule) == (rows.JOB_CANCELLED, schedule)
            users[schedule] = users.get(schedule, 0) + 1
        for key, value in self.table("schedules"):
            assert rows.SCHEDULE.unpack_from(value)[0] == users.get(keys.unpack_small_id(key), 0)

    def _check_due(self, jobs: dict[int, rows.JobRow], executions: dict[int, rows.ExecutionRow]) -> None:
        waiting, retrying = set(), set()
        extras = dict(self.table("extras"))
        for key, kind in self.table("due"):
            job = keys.unpack_id(key[keys.DUE_JOB])
            assert key[keys.DUE_SHARD] == keys.due_shard(keys.shard_of(job))
            if kind == rows.DUE_RETRY:
                execution = keys.unpack_id(key[keys.DUE_EXECUTION])
                retrying.add(execution)
                assert executions[execution].changed_ms == keys.due_ms_of(key)
                assert executions[execution].job == job
            else:
                assert (kind == rows.DUE_FIRST) == (jobs[job].schedule == 0)
                assert job not in waiting
                waiting.add(job)
                paced = extras.pop(keys.extra(keys.pack_id(job), keys.EXTRA_PACED), None)
                if paced is not None:
                    assert keys.due_ms_of(key) == keys.unpack_id(paced)
                    continue
                jitter_ms = keys.due_ms_of(key) - jobs[job].scheduled_for_ms
                settings = self.machine.profile(jobs[job].profile)
                early_ms = settings.jitter_ms if settings.jitter_around else 0
                assert -early_ms <= jitter_ms <= settings.jitter_ms
        assert waiting == {number for number, job in jobs.items() if job.state == rows.JOB_WAITING}
        assert retrying == {number for number, row in executions.items() if row.status in (FAILED, SNOOZED)}
        assert not [key for key in extras if key[8] == keys.EXTRA_PACED], "the others have caught up"
        awaiting = {struct.unpack(">IQ", key)[::-1] for key, skip in self.table("awaiting_ticks") if not skip}
        # A paused job may be in that table too, until its schedule has more ticks.
        awaiting -= {(number, job.schedule) for number, job in jobs.items() if job.state == rows.JOB_PAUSED}
        assert awaiting == {
            (number, job.schedule) for number, job in jobs.items() if job.state == rows.JOB_AWAITING_TICKS
        }

    def _check_standings(self, jobs: dict[int, rows.JobRow], executions: dict[int, rows.ExecutionRow]) -> None:
        for key in [key for key, _ in self.table("meta") if key.startswith(META_STANDING)]:
            standing = standing_rows.get(self.machine.view(), packed_job := key.removeprefix(META_STANDING))
            assert (job := keys.unpack_id(packed_job)) in jobs
            if row := executions.get(standing.execution):
                assert row.job == job
                assert row.status != ExecutionState.SUCCEEDED

    def _check_job_keys(
        self, jobs: dict[int, rows.JobRow], executions: dict[int, rows.ExecutionRow], *, deferred: set[int]
    ) -> None:
        view, listed, behind, held = self.machine.view(), [], set(), set()
        for digest, value in self.table("job_keys"):
            listed += (own := id_columns.unpack_ids(value))
            assert {key_rows.of_job(view, keys.pack_id(job)).digest for job in own} == {digest}
            if len(own) > 1:
                first, second = (jobs[job].last_execution for job in own)
                assert executions[first].token or executions[first].cause == EXECUTION_CAUSE_REPLAY
                behind.add(second)
            if key_holders.job_ahead(view, own[0]):
                held.add(jobs[own[0]].last_execution)
        behind |= {number for number in held if number and not executions[number].token}
        dormant = {keys.unpack_id(key) for job in jobs for key in dormancy.deferred_runs(view, keys.pack_id(job))}
        dormant = {one for one in dormant & executions.keys() if executions[one].status == ExecutionState.SNOOZED}
        assert all(jobs[executions[one].job].state == rows.JOB_PAUSED for one in dormant)
        assert behind - {0} | deferred | dormant == {
            number for number, row in executions.items() if row.changed_ms == NEVER_MS and not row.token
        }
        unfinished = [row.job for row in executions.values() if row.status not in TERMINAL and row.job in jobs]
        unfinished += [job for job, row in jobs.items() if row.state in (rows.JOB_WAITING, rows.JOB_PAUSED)]
        keyed = {one for one in {row.profile for row in jobs.values()} if self.machine.profile(one).has_key}
        assert sorted(listed) == sorted(job for job in unfinished if jobs[job].profile in keyed)

    def _check_ready(self, executions: dict[int, rows.ExecutionRow]) -> None:
        ready: list[int] = []
        counts: dict[str, int] = {}
        for stored in stored_ready(self.machine.view()):
            row = executions[stored.execution]
            settings = self.machine.profile(row.profile)
            assert stored.suspicion == (row.suspicion if is_queued_apart(row.suspicion) else 0)
            assert stored.rank == 255 - settings.priority
            counts[settings.queue] = counts.get(settings.queue, 0) + 1
            ready.append(stored.execution)
        assert sum(count for _, count in self.machine.lane_counts(list(self.machine.ready_by_queue))) == len(ready)
        assert sorted(ready) == [number for number, row in executions.items() if row.status == PENDING]
        assert {queue: count for queue, count in self.machine.ready_by_queue.items() if count} == counts

    def _check_leases(self, executions: dict[int, rows.ExecutionRow]) -> None:
        leased: list[int] = []
        timeouts = set()
        for key, value in self.table("leases"):
            session, token = keys.unpack_pair(key)
            block = rows.LeaseRow.unpack(value)
            assert session in self.machine.sessions
            assert block.executions
            for execution in id_columns.unpack_ids(block.executions):
                row = executions[execution]
                assert (row.session, row.token, row.leased_ms) == (session, token, block.leased_ms)
                leased.append(execution)
                timeout_ms = self.machine.profile(row.profile).run_timeout_ms
                if timeout_ms:
                    timeouts.add((keys.RUN_TIMEOUT, block.leased_ms + timeout_ms, session, token))
        assert sorted(leased) == [number for number, row in executions.items() if row.status in (LEASED, RUNNING)]
        assert self.machine.counters.leased == len(leased)
        occupancy = self.machine.occupancy
        assert occupancy.leased == Counter(executions[one].session for one in leased)
        assert {*occupancy.slots, *occupancy.slot_pools, *occupancy.last_tokens} <= self.machine.sessions.keys()
        deadlines = {keys.unpack_deadline(key) for key, _ in self.table("deadlines")}
        watched = {(session, token) for kind, _, session, token in deadlines if kind == keys.RUN_TIMEOUT}
        for _, time_ms, session, token in timeouts - deadlines:
            # This timeout has expired, and was deferred until the worker's next heartbeat.
            assert time_ms <= max(self.machine.now_ms, self.machine.rewind.from_ms if self.machine.rewind.phase else 0)
            assert (session, token) in watched or self.machine.sessions[session].grace_ms

    def _check_limits(self, executions: dict[int, rows.ExecutionRow]) -> None:
        """Asserts that the limits' in-memory counts agree with the store."""
        context = self.machine._context
        leased: dict[int, int] = {}
        stopping = list(key_holders.handlers(self.machine.view()))
        for row in (*(row for row in executions.values() if row.status in (LEASED, RUNNING)), *stopping):
            if row.profile:
                for slot in slots_of(context.catalog.profile(keys.pack_small_id(row.profile))):
                    if context.limits._counts_tenants or not _is_of_tenant(slot):
                        leased[slot] = leased.get(slot, 0) + 1
        for handler in stopping:
            assert handler.session in context.sessions
            if handler.concurrency_key and not handler.profile:
                slot = key_slot(handler.concurrency_key)
                leased[slot] = leased.get(slot, 0) + 1
        assert context.limits._leased == leased
        for _, value in self.table("limits"):
            limit = limit_rows.LimitRow.unpack(value)
            assert 0 <= limit.content <= limit.burst * 1_000_000

    def _check_held(self) -> None:
        """Asserts that the fair shares count the same leased executions as they would after a restart."""
        context = self.machine._context
        own = context.accounts
        fresh = Accounts(context.writer, context.catalog, own.pools, own.read)
        for resource in [*own._counted]:
            own.prepare(resource)
            fresh.prepare(resource)
        for held in (own._held, fresh._held):
            assert own.held(held.keys).tolist() == fresh.held(held.keys).tolist()

    def _check_payload_digests(self) -> None:
        for stored in map(self.table, ("payloads", "execution_payloads")):
            present = {key for key, _ in stored}
            # No digest has outlived its payload. The two lengths are those of ordinary and of movable payloads.
            assert all(key[:-1] in present for key in present if len(key) in (9, 18))
            assert {key[:-1]: value for key, value in stored if key[:-1] in present} == {
                key: keys.digest_key((value,)) for key, value in stored if len(value) > SMALL_PAYLOAD_MAX_BYTES
            }

    def _check_sessions(self) -> None:
        expiries = {}
        for key, _ in self.table("deadlines"):
            kind, expiry_ms, session, _ = keys.unpack_deadline(key)
            if kind == keys.SESSION_EXPIRY:
                expiries[session] = expiry_ms
        rows_by_session = {keys.unpack_id(key): rows.SessionRow.unpack(value) for key, value in self.table("sessions")}
        opened = {number: row for number, row in rows_by_session.items() if row.open}
        assert opened == dict(self.machine.sessions)
        assert {session for session, _, _ in circuit_rows.read_of_workers(self.machine.view())} <= opened.keys()
        assert expiries == {number: row.deadline_ms for number, row in opened.items()}


def ack_command(token: int, executions: Sequence[int], started_ms: int = 5, ended_ms: int = 6) -> command_pb2.Ack:
    count = len(executions)
    command = command_pb2.Ack()
    command.blocks.add(
        token=token,
        executions=id_columns.pack_ids(executions),
        started_ms=id_columns.pack_ids([started_ms] * count),
        ended_ms=id_columns.pack_ids([ended_ms] * count),
    )
    return command


def cancel_command(job: int, dropped: Mapping[int, int] | None = None) -> command_pb2.CancelJob:
    """Returns a CancelJob. `dropped` maps the executions that their workers have dropped to their fencing tokens."""
    command = command_pb2.CancelJob(job=job)
    for execution, token in (dropped or {}).items():
        command.dropped.add(token=token, executions=keys.pack_id(execution))
    return command


def wrapped(operation: Any) -> command_pb2.Command:
    """Wraps the operation in a Command. If it is a Command already, returns a copy."""
    if isinstance(operation, command_pb2.Command):
        return command_pb2.Command.FromString(operation.SerializeToString())
    name = next(
        field.name
        for field in command_pb2.Command.DESCRIPTOR.oneofs_by_name["op"].fields
        if field.message_type is operation.DESCRIPTOR
    )
    command = command_pb2.Command()
    getattr(command, name).CopyFrom(operation)
    getattr(command, name).SetInParent()
    return command


def replayed(node: Node, directory: Path, commit_after: Iterable[int] = ()) -> Node:
    """Returns a second node that has applied the same entries, committing after the entry numbers in `commit_after`."""
    other = Node(directory, node_id=9, level=node.first_level)
    commits = set(commit_after)
    for number, entry in enumerate(node.entries, 1):
        other.apply(entry)
        if number in commits:
            other.machine.commit()
    return other
