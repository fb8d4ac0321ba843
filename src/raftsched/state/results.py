"""Defines what applying a command yields: a result for the proposing node, and effects that any node may act on.

Results are never serialized or sent. Every replica applies the command, but only the node that proposed it passes the
result to the waiting caller (dispatch/pending.py); the others discard it. For Lease and CreateEach, whose results are
costly to build, the other replicas make the same writes but return an empty result.
"""

import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import RaftschedError
from raftsched.store.executions.dedup_rows import Named
from raftsched.store.executions.families import Counts
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.jobs.key_holders import StoppingHandler
from raftsched.store.queues.limit_rows import LimitRow
from raftsched.v1 import worker_pb2
from raftsched.v1.child_pb2 import JournalEntry
from raftsched.v1.dedup_pb2 import SetStatus
from raftsched.v1.worker_pb2 import UpstreamState


@dataclass(frozen=True, slots=True)
class Rejected:
    """The command was invalid or not allowed, and changed nothing."""

    error: RaftschedError


@dataclass(frozen=True, slots=True)
class Repeated:
    """The request id was used by an earlier copy of this request, so nothing changed; see request_ids.py."""


@dataclass(slots=True)
class JobsCreated:
    """The jobs' ids, in request order. `existed` is true if an earlier copy of the request created the jobs."""

    job_ids: Sequence[int]
    existed: bool
    # For each job, whether its create was merged into a job with the same job key. Empty if none was.
    merged: Sequence[bool] = ()
    # The rows that the command has written for new jobs, by id, so that a response need not read them.
    rows: Mapping[int, bytes] | None = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class KeyConflict:
    """The idempotency key was already used by a different request, which created the jobs `job_ids`."""

    job_ids: Sequence[int]
    # Whether that request is known to have had the same payloads.
    has_same_payloads: bool = False


@dataclass(frozen=True, slots=True)
class CreatedEach:
    """The result of CreateMany or CreateEach: one result for each request, in the command's order."""

    results: "Sequence[JobsCreated | KeyConflict | Rejected]"


@dataclass(slots=True)
class ScheduleOutcome:
    """How far one request of ChangeSchedules has come. Edits beyond `found` were not applied."""

    # For each applied edit: how many schedules it has found, or for a refresh how many it has changed.
    found: bytearray = field(default_factory=bytearray)
    # The position after which a removal by prefix must continue; empty if it is complete.
    after: bytes = b""
    # Why the next edit was refused.
    error: RaftschedError | None = None
    # The executions of stopped schedules that workers have leased, but may not have started.
    leased: "list[CancelNeedsWorker]" = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class SchedulesChanged:
    """The result of ChangeSchedules: one outcome for each request, in the command's order."""

    outcomes: Sequence[ScheduleOutcome]


@dataclass(frozen=True, slots=True)
class JobCancelled:
    """The job is CANCELLED, by this request or an earlier one."""

    job: int


@dataclass(frozen=True, slots=True)
class JobsCancelled:
    """The result of CancelJobsByKey. `existed` is true if an earlier copy of the request cancelled the jobs."""

    job_ids: Sequence[int]
    existed: bool = False


@dataclass(frozen=True, slots=True)
class JobChanged:
    """The job is in the requested state, by this request or an earlier one."""

    job: int


@dataclass(frozen=True, slots=True)
class Triggered:
    """The result of TriggerJob. `execution` is 0 if the run was skipped, or is queued behind an unfinished run."""

    execution: int
    scheduled_for_ms: int
    skipped: bool


@dataclass(frozen=True, slots=True)
class Ensured:
    """The Ensure command, one change of an `apply`, was applied.

    `id` identifies the job or workflow, and is 0 for other resources.
    """

    id: int


@dataclass(frozen=True, slots=True)
class WorkflowChanged:
    """The operation on the workflow has begun. For a trigger, `scheduled_for_ms` identifies the new run."""

    workflow: int
    scheduled_for_ms: int = 0


@dataclass(frozen=True, slots=True)
class BackfillChanged:
    """The backfill was created or cancelled, by this request or an earlier one."""

    backfill: int


@dataclass(frozen=True, slots=True)
class BulkActionCreated:
    """The id of the bulk action that this request, or an earlier copy of it, created."""

    action: int


@dataclass(frozen=True, slots=True)
class ExecutionCancelled:
    """The execution is CANCELLED, or is running and its worker was asked to stop it."""

    execution: int


@dataclass(frozen=True, slots=True)
class CancelNeedsWorker:
    """The cancel is undecided: the execution is LEASED, and only its worker knows whether the handler has started.

    The proposer must ask the worker, and then repeat the command with the worker's response.
    """

    job: int
    execution: int
    token: int
    session: int


@dataclass(frozen=True, slots=True)
class Retried:
    """The ids of the executions whose backoff or snooze was cut short, in ascending order."""

    executions: Sequence[int]


@dataclass(frozen=True, slots=True)
class Replayed:
    """The id of the new execution for each replayed dead letter, in request order."""

    executions: Sequence[int]
    # The dead letters that had been replayed before the command.
    already_replayed: Sequence[int] = field(default=(), compare=False)


@dataclass(frozen=True, slots=True)
class Fired:
    """The result of Fire: `count` due jobs and retries were processed, and `more` says whether others are due."""

    count: int
    more: bool
    # Whether no job was among them; see RETRY_PERIOD_MS in dispatch/fire_loop.py.
    only_retries: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class SessionOpened:
    session: int


@dataclass(slots=True)
class Upstream:
    """The outcome of one upstream job, as the handler of a downstream execution sees it.

    `node` is the upstream's step name, or empty outside a workflow. `execution` is 0 if no execution of the upstream
    has finished.
    """

    node: str
    job: int
    execution: int
    state: UpstreamState
    error: str = ""
    error_class: str = ""


@dataclass(slots=True)
class Leased:
    """The result of Lease: a lease block of executions under one fencing token, as parallel sequences.

    The sequences are empty if nothing was ready. `payloads` is also empty if no execution has a payload.
    """

    session: int
    token: int
    executions: Sequence[int]
    # The ids of `jobs` as protobuf sends them: 8 bytes each, little-endian. A node only passes them on.
    encoded_jobs: bytes
    scheduled_for_ms: Sequence[int]
    attempts: Sequence[int]
    profiles: Sequence[int]
    payloads: Sequence[bytes] = ()
    # Pairs of an execution's id and its upstreams' outcomes, only for executions of dependent jobs.
    upstreams: Sequence[tuple[int, Sequence[Upstream]]] = ()
    # Each execution's settings, encoded for the worker, and its tenant; see Catalog.worker_settings. They are copied
    # here because a profile may be deleted as unused before the lease block is sent.
    settings: Sequence[bytes] = ()
    tenants: Sequence[str] = ()
    traces: Sequence[worker_pb2.TraceContext] = ()
    # The last progress that an earlier attempt reported, by execution id.
    progress: Mapping[int, ProgressRow] = field(default_factory=dict)
    # The length of each journal that has entries, by execution id. None if the cluster keeps no journals.
    journal_entries: Mapping[int, int] | None = field(default=None, compare=False)
    # LeaseBatch.rounds and LeaseBatch.with_cleanups.
    rounds: Mapping[int, int] | None = field(default=None, compare=False)
    with_cleanups: Sequence[int] | None = field(default=None, compare=False)

    @property
    def jobs(self) -> tuple[int, ...]:
        return tuple(job for (job,) in struct.iter_unpack("<Q", self.encoded_jobs))


@dataclass(frozen=True, slots=True)
class LeasedMany:
    """The result of LeaseMany: the leases, by the position of their share. A share that got nothing is absent."""

    leases: Mapping[int, Leased]


@dataclass(frozen=True, slots=True)
class Renewed:
    """The result of Renew, which extends worker sessions on their heartbeats.

    `lost` lists the sessions that were unknown or had ended; they have no leases left.
    """

    lost: Sequence[int]


@dataclass(frozen=True, slots=True)
class CircuitsClosed:
    """The result of CloseCircuits: how many of the circuits were open."""

    count: int


@dataclass(frozen=True, slots=True)
class Reclaimed:
    """The result of one slice of Reclaim, which deletes expired executions and jobs, or of Sweep.

    `removed` counts the rows removed, without the rows that belong to them, such as payloads. `done` says whether the
    slice completed a pass over the store, or left nothing that is due. `lag_ms` is how long the oldest execution or
    check that is left has been due; it is None for a slice of a pass.
    """

    removed: int
    done: bool
    lag_ms: int | None = None
    # The executions that the slice has examined.
    examined: int = 0


class Evicted(NamedTuple):
    """The result of one slice of Evict. `removed` counts executions.

    `is_exhausted` says that every execution of the minimum age has been examined at least once. `done` says that
    another slice would remove nothing for now.
    """

    removed: int
    is_exhausted: bool
    done: bool
    removed_bytes: int = 0


class KeyClaimed(NamedTuple):
    """The result of claiming a dedup key, which a handler uses to avoid repeating a side effect.

    If `claimed` is true, the caller now owns the key. Otherwise another lease owns it, or the key is `completed`: an
    owner has done the work and stored its `result`. `token` is the fencing token of the owner. `is_spared` says that
    an open circuit breaker covers a claimed step, and `step_key` is that step's own idempotency key, if it has one.
    """

    claimed: bool
    completed: bool
    result: bytes
    token: int
    expiry_ms: int
    is_spared: bool = False
    step_key: str = ""


@dataclass(frozen=True, slots=True)
class KeysChanged:
    """The result of ChangeKeys, which completes and claims many dedup keys.

    It has one result for each completion, followed by one for each claim.
    """

    results: Sequence["Done | NextStepClaimed | KeyClaimed | Rejected"]


@dataclass(frozen=True, slots=True)
class KeysWritten:
    """The result of WriteKeys: for each write of each call, the status of its set afterwards."""

    sets: Sequence[SetStatus]


@dataclass(frozen=True, slots=True)
class StartsClaimed:
    """The result of ClaimStarts: for each of its requests, the claims' outcomes, or none if they are deferred."""

    outcomes: Sequence[Sequence[worker_pb2.StartOutcome]]


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """The result of a worker's report (Ack, Fail, Started, Release). `stale` lists executions whose lease had ended."""

    stale: Sequence[int]


@dataclass(frozen=True, slots=True)
class VerificationStarted:
    """Every node that applies the entry `index` computes a hash of its whole state at that index."""

    index: int


@dataclass(frozen=True, slots=True)
class LimitStored:
    """The result of PutLimit: the stored limit, and the number of leased executions that count against it."""

    row: LimitRow
    leased: int


@dataclass(frozen=True, slots=True)
class Spawned:
    """The result of SpawnChildren: the spawn's number and its children. Both are 0 while the upload is incomplete."""

    spawn: int = 0
    count: int = 0


@dataclass(frozen=True, slots=True)
class WaitChecked:
    """The result of CheckWait: a raftsched.v1.WaitOutcome, with the children's counts or the signal's value."""

    outcome: int
    children: Counts
    value: bytes = b""
    encoding: int = 0
    signal: str = field(default="", compare=False)
    # None under a lease without a journal.
    entry: JournalEntry | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class NextStepClaimed:
    """The result of a step's completion that stands for the next step's claim; see CompleteResponse.step_key_seed."""

    key_seed: str


@dataclass(frozen=True, slots=True)
class JournalAmended:
    """The result of AmendJournal: whether the requested patch applies."""

    patched: bool


@dataclass(frozen=True, slots=True)
class Signalled:
    """The result of SignalJob. `existed` means that the signal had this value already."""

    job: int
    existed: bool


@dataclass(frozen=True, slots=True)
class Done:
    """The command succeeded and has no value to return."""


Result = (
    Rejected
    | Repeated
    | JobsCreated
    | CreatedEach
    | SchedulesChanged
    | KeyConflict
    | JobCancelled
    | JobsCancelled
    | JobChanged
    | Ensured
    | WorkflowChanged
    | ExecutionCancelled
    | BackfillChanged
    | BulkActionCreated
    | Triggered
    | CancelNeedsWorker
    | Replayed
    | Retried
    | Fired
    | SessionOpened
    | Leased
    | LeasedMany
    | Renewed
    | KeyClaimed
    | NextStepClaimed
    | KeysChanged
    | KeysWritten
    | StartsClaimed
    | CircuitsClosed
    | Reclaimed
    | Evicted
    | Acknowledged
    | VerificationStarted
    | LimitStored
    | Spawned
    | WaitChecked
    | JournalAmended
    | Signalled
    | Done
)


@dataclass(frozen=True, slots=True)
class LeaseEnded:
    """A notice for a worker that the state machine has ended its lease. Nodes that the worker is connected to send it.

    `reason` is a raftsched.v1.CancelReason. With REQUESTED the lease may still be valid, and the handler is only asked
    to stop.
    """

    session: int
    token: int
    executions: Sequence[int]
    reason: int
    # Those of `executions` that keep a place until the worker reports that their handlers have stopped, each with
    # whether that includes a job key.
    awaited: Mapping[int, bool] = field(default_factory=dict)

    @classmethod
    def repeated_for(cls, handler: StoppingHandler) -> "LeaseEnded":
        """Returns the notice again, for a worker that may have missed it."""
        reason = handler.reason or worker_pb2.CANCEL_REASON_LEASE_LOST
        return cls(handler.session, handler.token, [handler.execution], reason, {handler.execution: bool(handler.root)})


@dataclass(slots=True)
class Effects:
    """What a node must act on after it has applied one entry, apart from the writes to the store.

    `results` covers only commands that this node proposed, and pairs the number that the node gave each command with
    its result.
    """

    results: list[tuple[int, Result]] = field(default_factory=list)
    leases_ended: list[LeaseEnded] = field(default_factory=list)
    sessions_ended: list[int] = field(default_factory=list)
    sessions_absent: list[int] = field(default_factory=list)
    cancels_relayed: list[command_pb2.RelayCancel] = field(default_factory=list)
    # The dedup keys that the entry's commands may have changed, in the lists that the commands had anyway.
    named_keys: list[Iterable[Named]] = field(default_factory=list, compare=False)
    # Whether the node must hash its whole state as of this entry; see commands/verify.py.
    verify: bool = False
