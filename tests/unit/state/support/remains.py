"""Checks that nothing remains: ends everything in a state machine, lets all retention pass, and measures what is left.

The reference model and the simulator end each run with `check`. Tables, kinds of `meta` rows and containers in memory
are found by reflection, so new ones are measured without a change here.
"""

import re
import tempfile
from array import array
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from dataclasses import fields
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np

from raftsched.dispatch.reclaim_loop import ReclaimLoop
from raftsched.dispatch.sweep_loop import SweepLoop
from raftsched.internal.v1 import alerting_pb2, command_pb2, grants_pb2
from raftsched.model.errors import JobFinished, JobNotFound
from raftsched.model.limits import DAY_MS, HOUR_MS, RETENTION_AGE_MAX_MS
from raftsched.model.retention import RetentionSettings
from raftsched.state.commands.calendars import unpack_calendar
from raftsched.state.machine import Machine
from raftsched.state.results import Rejected, Result
from raftsched.state.rules.jobs.declarations import would_be_recreated
from raftsched.store import keys, rows
from raftsched.store.executions import families
from raftsched.store.jobs import declarations
from raftsched.store.records import tombstones
from raftsched.v1 import access_pb2
from tests.unit.state.support.machines import Node

# What may be larger than in a new cluster: the reasons, each with patterns for the names of `_sizes`.
MAY_REMAIN = {
    "id counters and totals": "meta:backfills meta:interned meta:removed_executions meta:shared_attempts alerts:[ni]",
    "single rows about the cluster": (
        "meta:access_mode meta:lanes_by_namespace meta:*_of_level_ meta:leader_started meta:membership "
        "meta:announced_member meta:retired_names meta:rewind meta:shard_owners meta:initial_budget meta:fifo "
        "meta:circuit_settings"
    ),
    "single rows of background work": (
        "meta:compacted meta:compaction_pass meta:repacked meta:max_executions meta:reclaimed_until meta:retention "
        "meta:eviction meta:own_evicted meta:head_log"
    ),
    "40 bytes for each restore": "meta:id_gaps",
    "a log with a size limit": "bulk_actions",
    "windows of time, where new entries evict old ones": (
        "queue_history handler_history meta:refused Refusals._known Queues.total_rates Machine.job_metrics"
    ),
    "a revoked token must never work again": "meta:revoked_token",
    "caches of a bounded size": (
        "IdCache.* ObjectCache.* Queues.latest_count Store.*shared* Store.lasting _Verdicts.*"
    ),
    "one count for each kind": "AlertIndex.rule_counts SweepMarks._counts",
    "one flag for Fire and one for Lease": "Prefetcher._cold",
    "for each table, one gap and a flag for each of a few constant prefixes": "Store.known_keys",
    "the result for the latest batch, even an empty one": "Catalog._latest_columns",
}
# In these tables, each kind of row is counted apart. The pattern finds the kind at the start of the key.
_KIND_OF_ROW = {"meta": rb"[a-z_]*", "alerts": rb"."}
_MOST_ROUNDS = 5_000


def check(machine: Machine, *, deletes: bool) -> dict[str, int]:
    """Empties the machine, and returns the sizes of what should not have remained, by name.

    With `deletes`, jobs are deleted. Otherwise they are cancelled, and retention must remove them. Steps that
    failed upstream without ever running must go without a cancel.
    """
    ending = _Ending(machine)
    ending.end_jobs(deletes=deletes)
    ending.pass_retention()
    ending.delete_resources()
    ending.pass_retention()
    return dict(_sizes(ending) - _sizes_when_new(machine.level))


@cache
def _may_remain(name: str) -> bool:
    return any(fnmatchcase(name, pattern) for patterns in MAY_REMAIN.values() for pattern in patterns.split())


class _Ending(Node):
    """Takes over a running machine, whose memory has seen the whole run, as its operator and leader."""

    def __init__(self, machine: Machine) -> None:
        self.machine, self.store, self.node_id = machine, machine._store, machine._node_id
        self.now_ms, self.next_request, self.entries = machine.now_ms, 1 << 63, []
        self._monotonic_s = 0.0

    def end_jobs(self, *, deletes: bool) -> None:
        for session in [*self.machine.sessions]:
            self._must(command_pb2.CloseSession(session=session))
        self._run_until_idle()
        spared, newest = [], self.machine.counters.jobs
        # Downstream jobs come first, because the end of an upstream may start them.
        # Children come last, because their parents need them.
        for job in sorted(self._jobs(), key=lambda job: job if families.range_of(self.machine.view(), job) else -job):
            if deletes:
                self._delete(job)
            elif self._is_dead_step(job):
                spared.append(job)
            else:
                self._must(command_pb2.CancelJob(job=job), unless=JobFinished)
        # A cancelled upstream counts as skipped even if it had failed upstream itself, which may start a spared step.
        for job in sorted(spared):
            self._run_until_idle()
            if self.job(job).state == rows.JOB_FIRED:
                self._must(command_pb2.CancelJob(job=job), unless=JobFinished)
        self._cancel_started_steps()
        for key, _ in self.table("dead_letters") if not deletes else ():
            self._must(command_pb2.DiscardDeadLetters(executions=keys.pack_id(keys.unpack_dead_letter(key)[2])))
        self._end_cleanups(newest)

    def _end_cleanups(self, newest: int) -> None:
        """Cancels the jobs after `newest`, which cancels have started. A parent's follow those of its children."""
        self._run_until_idle()
        while started := [job for job in self._jobs() if job > newest]:
            newest = max(started)
            for job in started:
                self._must(command_pb2.CancelJob(job=job))
            self._run_until_idle()

    def _delete(self, job: int) -> None:
        # A deleted child's family stays while it waits for a cleanup.
        if is_parent := any(families.of_job(self.machine.view(), job)):
            self._must(command_pb2.CancelJob(job=job), unless=(JobFinished, JobNotFound))
            self._run_until_idle()
        self._must(command_pb2.DeleteJob(job=job))
        if is_parent:
            self._run_until_idle()

    def _cancel_started_steps(self) -> None:
        """Cancels the spared steps that have got a run since, which would otherwise wait for a worker for ever.

        A recurring step that is UPSTREAM_FAILED gets no new ticks, but the end of an upstream still decides old ones.
        """
        self._run_until_idle()
        while started := [
            job for job, row in self._jobs().items() if row.state == rows.JOB_UPSTREAM_FAILED and row.last_execution
        ]:
            self._must(command_pb2.CancelJob(job=max(started)))
            self._run_until_idle()

    def _is_dead_step(self, job: int) -> bool:
        row, packed_job = self.job(job), keys.pack_id(job)
        is_declared = would_be_recreated(self.machine._context, packed_job, self._row("jobs", packed_job))
        return row.state == rows.JOB_UPSTREAM_FAILED and not row.last_execution and not is_declared

    def delete_resources(self) -> None:
        """Deletes what the manual says is kept until somebody deletes it."""
        for job, row in self._jobs().items():
            if row.state == rows.JOB_COMPLETED:
                self._must(command_pb2.DeleteJob(job=job))
        self._cancel_started_steps()
        for key, value in self.table("calendars"):
            namespace, name = key.decode().split("\0")
            self._must(command_pb2.DeleteCalendar(namespace=namespace, name=name, replaced=unpack_calendar(value)[0]))
        for key, _ in self.table("limits"):
            self._must(command_pb2.DeleteLimit(scope=key[0], name=key[1:].decode()))
        for queue in [*self.machine.queues.pauses]:
            self._must(command_pb2.ResumeQueue(queue=queue))
        for rule in [*self.machine.alerts.rules.values()]:
            self._must(alerting_pb2.DeleteAlertRule(namespace=rule.message.namespace, name=rule.message.name))
        alarms = [alarm.id for alarm in self.machine.alerts.alarms.values()]
        self._must(alerting_pb2.ReportAlerts(seen_index=self.machine.applied_index, seen_term=1, resolved=alarms))
        for name in [*self.machine.alerts.channels]:
            self._must(alerting_pb2.DeleteAlertChannel(name=name))
        self._must(grants_pb2.SetAccessMode(mode=access_pb2.ACCESS_MODE_OPEN))
        for name in self.machine.access.by_name:
            self._must(grants_pb2.RevokeGrant(name=name))
        self._run_until_idle()
        # The name of a declared one-off that has run is remembered until it is pruned.
        for key, value in self.table("declared"):
            if key.startswith(b"D") and (declared := command_pb2.Declaration.FromString(value)).has_run:
                guard = declarations.guard(self.machine.view(), declared)
                self._must(command_pb2.Ensure(declaration=declared, guard=guard, prunes=True))

    def pass_retention(self) -> None:
        self._run_until_idle()
        self.advance(RETENTION_AGE_MAX_MS + DAY_MS)
        ports = {"machine": self.machine, "submit": self._submit, "clock": self}
        loops = ReclaimLoop(settings=RetentionSettings(event_age_ms=HOUR_MS), **ports), SweepLoop(**ports)
        self._run_until_idle(*loops)
        # The removals are events too, and leave tombstones.
        self.advance(tombstones.KEPT_MS)
        self._run_until_idle(*loops)
        assert not self.machine.schedules_to_extend(self.now_ms)

    def wall_ms(self) -> int:
        return self.now_ms

    def monotonic(self) -> float:
        return self._monotonic_s

    def _jobs(self) -> dict[int, rows.JobRow]:
        return {keys.unpack_id(key): rows.JobRow.unpack(value) for key, value in self.table("jobs")}

    def _run_until_idle(self, *loops: ReclaimLoop | SweepLoop) -> None:
        """Runs the timers and the loops until they propose nothing more."""
        self.batch()
        for _ in range(_MOST_ROUNDS):
            index = self.machine.applied_index
            self._monotonic_s += 3_600
            if (deadline_ms := self.machine.next_deadline_ms()) is not None and deadline_ms <= self.now_ms:
                self.tick()
            for loop in loops:
                loop.poll(self._monotonic_s)
            if self.machine.applied_index == index:
                # The empty entry replaces the effects of the last command.
                self.batch()
                self.machine.commit()
                return
        last = command_pb2.Command.FromString(command_pb2.Entry.FromString(self.entries[-1]).commands[0])
        raise AssertionError(
            f"{last.WhichOneof('op')} is proposed for ever, with {_sizes(self) - _sizes_when_new(self.machine.level)}"
        )

    def _submit(self, command: command_pb2.Command, _ops: int, on_result: Callable[[Result], None]) -> None:
        on_result(self.do(getattr(command, command.WhichOneof("op"))))

    def _must(self, operation: Any, unless: Any = ()) -> None:
        result = self.do(operation)
        assert not isinstance(result, Rejected) or isinstance(result.error, unless), (operation, result)


@cache
def _sizes_when_new(level: int) -> Counter[str]:
    with tempfile.TemporaryDirectory() as directory, closing(Node(Path(directory), level=level).machine) as machine:
        ending = _Ending(machine)
        ending.pass_retention()
        return _sizes(ending)


def _sizes(node: Node) -> Counter[str]:
    """Counts the rows in the store and the items in memory, except for what may remain."""
    sizes: Counter[str] = Counter()
    view = node.machine.view()
    for table in fields(view.tables):
        for key in view.cursor(getattr(view.tables, table.name)).iternext(values=False):
            kind = _KIND_OF_ROW.get(table.name)
            name = f"{table.name}:{re.match(kind, key)[0].decode()}" if kind else table.name
            sizes[name] += not _may_remain(name)
    for name, size in _containers(node.machine):
        sizes[name] += size
    return sizes


def _containers(root: object) -> Iterator[tuple[str, int]]:
    """Yields the length of each container that the product's objects reach from `root`, named `Class.attribute`."""
    seen: dict[int, object] = {}
    pending = deque([("", root)])
    while pending:
        name, value = pending.popleft()
        if id(value) in seen or isinstance(value, str | bytes | int | float | type):
            continue
        seen[id(value)] = value
        if _may_remain(name):
            continue
        kinds = type(value).__mro__
        if isinstance(value, Mapping | list | tuple | set | frozenset | deque):
            yield name, len(value)
            pending.extend((name, item) for item in (value.values() if isinstance(value, Mapping) else value))
        elif isinstance(value, np.ndarray | array | bytearray):
            yield name, len(np.atleast_1d(value))
        if kind := next((one for one in kinds if one.__module__.startswith("raftsched.")), None):
            slots = [slot for one in kinds for slot in getattr(one, "__slots__", ())]
            for attribute in (*getattr(value, "__dict__", ()), *slots):
                pending.append((f"{kind.__name__}.{attribute}", getattr(value, attribute, None)))
