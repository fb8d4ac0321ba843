"""Defines the Mutant class, and the mutants of the Raft log and of the state machine.

A mutant patches one known bug into the product. It names the rule that it breaks, the violation that must result, and
the faults under which the bug shows. test_mutants.py runs each mutant until the simulator detects it.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

from raftsched.internal.v1 import command_pb2
from raftsched.model.retention import RetentionSettings
from raftsched.model.transitions import ExecutionState
from raftsched.raft import log_records
from raftsched.raft.log import RaftLog
from raftsched.state.commands import acknowledge, cancel, dedup, table, update
from raftsched.state.context import ApplyContext
from raftsched.state.results import CancelNeedsWorker, JobCancelled
from raftsched.state.rules.dependencies import new_edges
from raftsched.state.rules.due_index import due
from raftsched.state.rules.executions import reports
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.retention import expired_executions
from raftsched.state.scheduler import limits
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.dependency_rows import Ended
from tests.sim.faults.plan import FaultPlan
from tests.sim.simulation import Settings
from tests.sim.world.core import LOG_TYPES

# --- the log --------------------------------------------------------------------------------------------------------


class NeverWaits(RaftLog):
    """Reports every write as durable at once, before the disk has it."""

    def flush(self) -> int:
        super().flush()
        self._durable = self._last_index
        self._durable_term = self._state.term
        self._flushed = self._submitted + 1
        return self._flushed


class CountsItselfEarly(RaftLog):
    """Makes a leader count itself towards the quorum for entries that its disk does not have yet."""

    @property
    def durable_index(self) -> int:
        return self._last_index


class ForgetsUncommitted(RaftLog):
    """Truncates at startup all entries that are not known to be committed."""

    def _load(self, verify_bytes: int) -> None:
        super()._load(verify_bytes)
        if self._last_index > self._state.commit_index:
            self.truncate_from(self._state.commit_index + 1)


class AlwaysJoined(RaftLog):
    """Lets a node with an empty disk vote like any other node."""

    @property
    def joined(self) -> bool:
        return True


def _unchecked_entry(index: int, record: log_records.Buffer) -> log_records.LogEntry:
    """Decodes an entry without verifying its stored checksum."""
    term, command = log_records.term_of(index, record), bytes(record[log_records.HEAD_BYTES :])
    return log_records.LogEntry(term, command, log_records.checksum(index, term, command))


# --- the state machine ----------------------------------------------------------------------------------------------


def _match_unfenced(context: ApplyContext, blocks: Any, *rules: Any, match: Any = reports.match) -> reports.Matched:
    """Replaces `reports.match`, and accepts a report under any fencing token."""
    forged = []
    for execution_key in id_columns.split_ids(b"".join(block.executions for block in blocks)):
        token = rows.number_at(context.executions.get(execution_key) or b"", rows.EXECUTION_TOKEN)
        forged.append(command_pb2.LeasedBlock(token=token, executions=execution_key))
    return match(context, forged, *rules)


def _cancel_at_once(context: ApplyContext, command: command_pb2.CancelJob) -> JobCancelled | CancelNeedsWorker:
    """Replaces `apply_cancel_job`, and cancels without asking the worker that has leased an execution."""
    at_once = command_pb2.CancelJob(job=command.job)
    while isinstance(result := cancel.apply_cancel_job(context, at_once), CancelNeedsWorker):
        at_once.dropped.add(token=result.token, executions=keys.pack_id(result.execution))
    return result


_take = due.take_arrays


def _take_early(context: ApplyContext, shards: Any, limit: int) -> Any:
    """Replaces `due.take_arrays`, and takes jobs one second before they are due."""
    now_ms = context.now_ms
    context.now_ms += 1_000
    try:
        return _take(context, shards, limit)
    finally:
        context.now_ms = now_ms


@contextmanager
def _overlaps() -> Iterator[None]:
    """Starts each occurrence even if its job has unfinished executions."""
    with (
        mock.patch("raftsched.state.rules.firing.fire_plan.FirePlan._find_overlaps"),
        mock.patch("raftsched.state.rules.occurrences.overlap._is_unfinished", return_value=False),
    ):
        yield


# --- the mutants ----------------------------------------------------------------------------------------------------


@contextmanager
def _use_type(types: list[Any], faulty: type) -> Iterator[None]:
    types.append(faulty)
    try:
        yield
    finally:
        types.remove(faulty)


@dataclass(frozen=True, slots=True)
class Mutant:
    """One injected bug, with the simulation settings under which it shows.

    `patch()` returns a context manager that injects the bug. The violation must contain one of the `expected` texts,
    since any other violation proves nothing. `groups` are the fault groups to enable. The search starts at
    `first_seed`, which is chosen to detect the bug quickly. The other fields are those of Settings and FaultPlan.
    """

    name: str
    # The rule that the mutant breaks (see docs/consensus.md), or the check that it removes.
    broken: str
    patch: Callable[[], AbstractContextManager[Any]]
    expected: str | tuple[str, ...]
    groups: tuple[str, ...]
    nodes: int = 3
    fault_s: float = 60.0
    every_s: tuple[float, float] = (0.5, 3.0)
    log_keep_entries: int = 300
    workers: int = 2
    retention: RetentionSettings = field(default_factory=RetentionSettings)
    client_pause_s: tuple[float, float] = (0.1, 2.5)
    favoured: tuple[str, ...] = ()
    first_seed: int = 1
    has_bursts: bool = False
    sweeps_always: bool = False
    in_bursts: bool = False
    read_pause_s: tuple[float, float] | None = None

    def is_detected_by(self, violation: str) -> bool:
        texts = (self.expected,) if isinstance(self.expected, str) else self.expected
        return any(text in violation for text in texts)

    @property
    def settings(self) -> Settings:
        return Settings(
            nodes=self.nodes,
            workers=self.workers,
            clients=2,
            fault_s=self.fault_s,
            plan=FaultPlan(self.groups, self.every_s, self.in_bursts),
            log_keep_entries=self.log_keep_entries,
            session_ttl_ms=5_000,
            client_pause_s=self.client_pause_s,
            favoured=self.favoured,
            retention=self.retention,
            has_bursts=self.has_bursts,
            sweeps_always=self.sweeps_always,
            read_pause_s=self.read_pause_s,
        )


def _log(faulty: type[RaftLog]) -> Callable[[], AbstractContextManager[Any]]:
    return lambda: _use_type(LOG_TYPES, faulty)


_SURVIVE = "votes and entries survive a crash"
GENERAL_MUTANTS = (
    Mutant(
        "never waits for the disk", _SURVIVE, _log(NeverWaits), "which is only on the disks of", ("power", "slowness")
    ),
    Mutant(
        "no checksums",
        _SURVIVE,
        lambda: mock.patch.object(log_records, "unpack_entry", _unchecked_entry),
        "differ in entry",
        ("disks", "crashes", "partitions"),
        every_s=(0.5, 2.0),
        log_keep_entries=10_000,
        first_seed=3,
    ),
    Mutant(
        "counts itself early",
        "a majority commits an entry",
        _log(CountsItselfEarly),
        "which is only on the disks of",
        ("power", "slowness"),
    ),
    Mutant(
        "forgets uncommitted entries", _SURVIVE, _log(ForgetsUncommitted), "than was committed", ("power", "crashes")
    ),
    Mutant(
        "an empty disk votes",
        "one vote a term",
        _log(AlwaysJoined),
        "both lead term",
        ("disks", "crashes", "partitions"),
        every_s=(0.3, 1.5),
        first_seed=27,
    ),
    Mutant(
        "no fencing",
        "a fencing check removed",
        lambda: mock.patch.object(reports, "match", _match_unfenced),
        "under the made-up token",
        ("workers",),
    ),
    Mutant(
        "cancels without asking",
        "the compare-and-set of a cancel removed",
        lambda: mock.patch.dict(table.APPLY, {"cancel_job": _cancel_at_once}),
        "a run that started after a confirmed cancel",
        (),
        workers=1,
        client_pause_s=(0.02, 0.2),
        fault_s=12.0,
        first_seed=15,
    ),
    Mutant(
        "forgets request ids",
        "the idempotency key removed",
        lambda: mock.patch.object(idempotency_keys, "find", return_value=None),
        ("created twice", " repeated: ", "NameTaken", "accepted with different content"),
        ("crashes",),
        first_seed=6,
    ),
    Mutant(
        "overlaps anyway",
        "the check for unfinished executions removed",
        _overlaps,
        ("are in progress at once", "runs beside itself"),
        ("workers",),
        client_pause_s=(0.1, 0.3),
        fault_s=20.0,
        favoured=("_create_batch",),
        first_seed=33,
    ),
    Mutant(
        "takes failures for successes",
        "the rule of a dependency removed",
        lambda: mock.patch.dict(new_edges.OUTCOMES, {ExecutionState.DEAD_LETTER: Ended.SUCCEEDED}),
        "was not met by",
        (),
        client_pause_s=(0.1, 0.6),
        fault_s=25.0,
    ),
    Mutant(
        "removes unfinished executions",
        "retention's check of the state removed",
        lambda: mock.patch.multiple(expired_executions, IS_TERMINAL=range(256), is_finished=lambda _row: True),
        "and was removed",
        (),
        retention=RetentionSettings(age_ms=1_000),
    ),
    Mutant(
        "removes recent executions",
        "retention's check of the age removed",
        lambda: mock.patch.object(expired_executions, "end_ms", return_value=0),
        "and it was removed",
        (),
        retention=RetentionSettings(age_ms=30_000),
    ),
    Mutant(
        "runs with the new payload",
        "an update keeps the payload of unfinished executions",
        lambda: mock.patch.object(update, "_executions_using_job_payload", return_value=[]),
        ("ran with the payload", "and with another before"),
        ("workers",),
        client_pause_s=(0.05, 0.3),
        fault_s=10.0,
        favoured=("_create_due", "_update_payloads") * 3,
    ),
    Mutant(
        "gives a key away",
        "the check of a key's owner removed",
        lambda: mock.patch.object(dedup, "_belongs_to_other_lease", return_value=False),
        "under a lease that is valid, went to",
        (),
        client_pause_s=(0.05, 0.4),
        fault_s=15.0,
        first_seed=11,
    ),
    Mutant(
        "forgets results",
        "handlers' results are stored",
        lambda: mock.patch.object(acknowledge, "_stored_results", return_value=[]),
        ("has the result",),
        (),
        fault_s=20.0,
    ),
    Mutant(
        "leases beyond limits",
        "the check of a limit's capacity removed",
        lambda: mock.patch.object(limits.Limits, "capacity", return_value=None),
        "are leased under a limit of",
        (),
        client_pause_s=(0.02, 0.1),
        fault_s=30.0,
    ),
    Mutant(
        "leases too fast",
        "the check of a limit's token bucket removed",
        lambda: mock.patch.object(limits, "content_at", lambda row, _now_ms: row.burst * limits.EXECUTION),
        "at once, is exceeded",
        (),
        client_pause_s=(0.02, 0.1),
        fault_s=30.0,
    ),
    Mutant(
        "fires early",
        "the due time's check removed",
        lambda: mock.patch.object(due, "take_arrays", _take_early),
        "ms early",
        (),
    ),
    Mutant(
        "remembers removed queues",
        "the statistics of a removed queue are dropped",
        lambda: mock.patch("raftsched.state.scheduler.queues.Queues.forget"),
        "Queues._rates",
        (),
        fault_s=10.0,
    ),
)
