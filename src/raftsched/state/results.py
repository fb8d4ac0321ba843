"""The yield of a command: results for the node that asked, and effects that every node may act on.

Results are never serialized: each replica computes its own, and only the origin's pending table uses them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import RaftschedError
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.queues.limit_rows import LimitRow
from raftsched.v1 import worker_pb2
from raftsched.v1.worker_pb2 import UpstreamState


@dataclass(frozen=True, slots=True)
class Rejected:
    """The command changed nothing."""

    error: RaftschedError


@dataclass(frozen=True, slots=True)
class Repeated:
    """A copy of this request was carried out before, so this one changed nothing; see once.py."""


@dataclass(frozen=True, slots=True)
class JobsCreated:
    """Ids in the request's order. `existed`: the idempotency key had been used for this same request."""

    job_ids: Sequence[int]
    existed: bool


@dataclass(frozen=True, slots=True)
class KeyConflict:
    """The idempotency key belongs to another request, which created these jobs."""

    job_ids: Sequence[int]


@dataclass(frozen=True, slots=True)
class CreatedEach:
    """The result of each create, in the command's order."""

    results: Sequence[JobsCreated | KeyConflict]


@dataclass(frozen=True, slots=True)
class JobCancelled:
    """The job is CANCELLED, now or since an earlier request."""

    job: int


@dataclass(frozen=True, slots=True)
class JobChanged:
    """The job is as the command wants it, now or since an earlier request."""

    job: int


@dataclass(frozen=True, slots=True)
class Triggered:
    """`execution` 0: it was skipped, or waits in the job's overlap queue."""

    execution: int
    scheduled_for_ms: int
    skipped: bool


@dataclass(frozen=True, slots=True)
class Ensured:
    """The change has been made. `id` is the job or workflow, 0 for other resources."""

    id: int


@dataclass(frozen=True, slots=True)
class WorkflowChanged:
    """The action on the workflow has begun. A trigger also gives the time of its run."""

    workflow: int
    scheduled_for_ms: int = 0


@dataclass(frozen=True, slots=True)
class BackfillChanged:
    """The backfill is as the command wants it, now or since an earlier request."""

    backfill: int


@dataclass(frozen=True, slots=True)
class BulkActionCreated:
    """The action of this request, new or from an earlier copy."""

    action: int


@dataclass(frozen=True, slots=True)
class ExecutionCancelled:
    """The execution is CANCELLED, or runs and was asked to stop."""

    execution: int


@dataclass(frozen=True, slots=True)
class CancelNeedsWorker:
    """The job's execution is LEASED: only its worker knows whether it has begun."""

    job: int
    execution: int
    token: int
    session: int


@dataclass(frozen=True, slots=True)
class Retried:
    """The executions whose backoff or snooze was ended, ascending."""

    executions: Sequence[int]


@dataclass(frozen=True, slots=True)
class Replayed:
    """The new executions, in the request's order."""

    executions: Sequence[int]


@dataclass(frozen=True, slots=True)
class Fired:
    """Due rows consumed, and whether more of these shards are due already."""

    count: int
    more: bool
    # Whether many jobs fired, and each cost little.
    is_light: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class SessionOpened:
    session: int


@dataclass(slots=True)
class Upstream:
    """An upstream of an execution. `node` is empty outside a workflow, and `execution` is 0 if none has ended."""

    node: str
    job: int
    execution: int
    state: UpstreamState


@dataclass(frozen=True, slots=True)
class Leased:
    """A block of executions under one fencing token, in columns. Empty when nothing was ready.

    `payloads` is empty when no execution has a payload.
    """

    session: int
    token: int
    executions: Sequence[int]
    jobs: Sequence[int]
    scheduled_for_ms: Sequence[int]
    attempts: Sequence[int]
    profiles: Sequence[int]
    payloads: Sequence[bytes] = ()
    # By execution, for those that follow others.
    upstreams: Sequence[tuple[int, Sequence[Upstream]]] = ()
    # By profile; see Catalog.kinds. The store may lose a profile before the block is sent.
    kinds: Mapping[int, bytes] = field(default_factory=dict)
    traces: Sequence[worker_pb2.TraceContext] = ()
    # By execution, for those whose earlier attempts reported any.
    progress: Mapping[int, ProgressRow] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Renewed:
    """`lost`: sessions that were unknown or over; every lease of theirs is gone."""

    lost: Sequence[int]


@dataclass(frozen=True, slots=True)
class Reclaimed:
    """The rows removed, not counting their dependent rows, and whether a whole pass has ended."""

    removed: int
    done: bool


class KeyClaimed(NamedTuple):
    """Whether the key is the caller's; else whether it is completed, with the result. `token` is the owner's."""

    claimed: bool
    completed: bool
    result: bytes
    token: int
    expiry_ms: int


@dataclass(frozen=True, slots=True)
class KeysChanged:
    """Answer to ChangeKeys: the result of each completion, then of each claim."""

    results: Sequence["Done | KeyClaimed | Rejected"]


@dataclass(frozen=True, slots=True)
class Acknowledged:
    """Answer to Ack, Fail, Started and Release: the executions that were refused as stale."""

    stale: Sequence[int]


@dataclass(frozen=True, slots=True)
class VerificationStarted:
    """Every node that applies entry `index` hashes its state as of it."""

    index: int


@dataclass(frozen=True, slots=True)
class LimitStored:
    """The limit as it is now; `leased` executions count against its concurrency."""

    row: LimitRow
    leased: int


@dataclass(frozen=True, slots=True)
class Done:
    """Carried out; there is nothing more to say."""


Result = (
    Rejected
    | Repeated
    | JobsCreated
    | CreatedEach
    | KeyConflict
    | JobCancelled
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
    | Renewed
    | KeyClaimed
    | KeysChanged
    | Reclaimed
    | Acknowledged
    | VerificationStarted
    | LimitStored
    | Done
)


@dataclass(frozen=True, slots=True)
class LeaseEnded:
    """A lease was ended by the state machine, not by its worker: tell the worker, if it is connected here.

    `reason` is a value of raftsched.v1.CancelReason. With REQUESTED the lease may go on: the handler is asked to stop.
    """

    session: int
    token: int
    executions: Sequence[int]
    reason: int


@dataclass(slots=True)
class Effects:
    """One entry's effects outside the store. `results` holds only what this node asked for."""

    results: list[tuple[int, Result]] = field(default_factory=list)
    leases_ended: list[LeaseEnded] = field(default_factory=list)
    sessions_ended: list[int] = field(default_factory=list)
    cancels_relayed: list[command_pb2.RelayCancel] = field(default_factory=list)
    # The entry asks for the state to be verified as of its end.
    verify: bool = False
