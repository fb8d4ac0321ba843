"""The SDK's exceptions, and their construction from the google.rpc details of a node's error response.

A class's docstring is its default message. `reason` is stable and meant for programs. The message is for people, and
may change.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from google.protobuf.message import DecodeError
from google.rpc import code_pb2, error_details_pb2, status_pb2

from raftsched.client.messages.frozen import frozen
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    import grpc.aio

# The latest release that added API methods.
_NEWEST_CALLS = "2.0.0"
# The key of the trailing metadata in which gRPC carries the google.rpc.Status of an error.
_DETAILS_KEY = "grpc-status-details-bin"


@frozen()
class FieldViolation:
    """An invalid field of a request, with a description of the problem."""

    field: str
    description: str


class RaftschedError(Exception):
    """The cluster could not carry out the request."""

    # The ErrorInfo.reason that nodes send for this class.
    default_reason: str = ""
    # Whether repeating the request may succeed. The client has already retried it until its timeout.
    retryable: bool = False
    # Whether the error fails an execution without a retry if its handler does not catch it.
    permanent: bool = False

    def __init__(
        self,
        message: str = "",
        *,
        reason: str = "",
        field: str = "",
        metadata: dict[str, str] | None = None,
        violations: Iterable[FieldViolation] = (),
        code: "grpc.StatusCode | int | None" = None,
    ) -> None:
        self.message = message or (type(self).__doc__ or "").strip()
        self.reason = reason or self.default_reason
        # The path of the first invalid field; empty if no field is at fault.
        self.field = field
        self.metadata = metadata or {}
        self.violations = tuple(violations)
        # The number of the gRPC status code, as in google.rpc.Code; None if the error arose in the client.
        self.status_code: int | None
        self.code = code
        # The request id of a failed change. Repeating the call with this id cannot apply the change twice.
        self.request_id = ""
        # For an error of `create_many`: the ids of the jobs that its earlier batches registered.
        self.created_ids: tuple[int, ...] = ()
        super().__init__(self.message)

    @property
    def code(self) -> "grpc.StatusCode | None":
        """`status_code` as a member of gRPC's enum. Reading it imports the gRPC library."""
        import grpc

        return next((code for code in grpc.StatusCode if code.value[0] == self.status_code), None)

    @code.setter
    def code(self, code: "grpc.StatusCode | int | None") -> None:
        self.status_code = code if code is None or isinstance(code, int) else code.value[0]

    def __str__(self) -> str:
        if self.field and not self.message.startswith(self.field):
            return f"{self.field}: {self.message}"
        return self.message


class Unavailable(RaftschedError):
    """No node could be reached."""

    default_reason = "UNAVAILABLE"
    retryable = True


# Generated from proto/python.toml by proto/generate.py. DO NOT EDIT from here to the end marker!


class InvalidField(RaftschedError, ValueError):
    """A field's value is not allowed."""

    default_reason = "INVALID_FIELD"


class DependencyCycle(InvalidField):
    """These jobs form a dependency cycle; `metadata["path"]` shows it."""

    default_reason = "DEPENDENCY_CYCLE"


class UnknownNode(InvalidField):
    """The workflow has no step of that name; `metadata["path"]` shows which step depends on it."""

    default_reason = "UNKNOWN_NODE"


class NodeTooOld(RaftschedError):
    """The request needs a later release on the nodes; `metadata["release"]` names it."""

    default_reason = "NODE_TOO_OLD"


class NotImplementedField(RaftschedError):
    """This version of the cluster does not implement that field."""

    default_reason = "FIELD_NOT_IMPLEMENTED"


class JobNotFound(RaftschedError):
    """There is no such job."""

    default_reason = "JOB_NOT_FOUND"


class ExecutionNotFound(RaftschedError):
    """There is no such execution."""

    default_reason = "EXECUTION_NOT_FOUND"


class ResultRemoved(JobNotFound, ExecutionNotFound):
    """The job has succeeded, but retention or the size budget has removed its result."""

    default_reason = "RESULT_REMOVED"


class NoResult(RaftschedError):
    """The execution has not succeeded, so it has no result."""

    default_reason = "NO_RESULT"


class WorkflowNotFound(RaftschedError):
    """There is no such workflow."""

    default_reason = "WORKFLOW_NOT_FOUND"


class QueueNotFound(RaftschedError):
    """There is no such queue."""

    default_reason = "QUEUE_NOT_FOUND"


class UnknownName(RaftschedError):
    """No job of this cluster has ever used that name."""

    default_reason = "UNKNOWN_NAME"


class NameTaken(RaftschedError):
    """Another job of this namespace has that name."""

    default_reason = "NAME_TAKEN"


class JobKeyTaken(RaftschedError):
    """An unfinished job of another tenant has that job key; put the tenant into the key."""

    default_reason = "JOB_KEY_TAKEN"


class IdempotencyConflict(RaftschedError):
    """That request_id was used before for a different request."""

    default_reason = "IDEMPOTENCY_CONFLICT"


class SignalConflict(RaftschedError):
    """That signal was sent before with a different value."""

    default_reason = "SIGNAL_CONFLICT"


class JobRunning(RaftschedError):
    """An execution of the job is running; it cannot be cancelled now."""

    default_reason = "JOB_RUNNING"


class JobFinished(RaftschedError):
    """The job has finished; there is nothing to cancel."""

    default_reason = "JOB_FINISHED"


class ExecutionFinished(RaftschedError):
    """The execution has finished; there is nothing to cancel."""

    default_reason = "EXECUTION_FINISHED"


class JobStateForbids(RaftschedError):
    """The job's current state does not allow this request."""

    default_reason = "JOB_STATE_FORBIDS"


class EtagMismatch(RaftschedError):
    """The job has changed since it was read."""

    default_reason = "ETAG_MISMATCH"


class OwnedByOther(RaftschedError):
    """The resource belongs to another application, which `metadata["application"]` names."""

    default_reason = "OWNED_BY_OTHER"


class OverlapRefused(RaftschedError):
    """The job's overlap policy does not let it run now."""

    default_reason = "OVERLAP_REFUSED"


class BulkActionNotFound(RaftschedError):
    """There is no such bulk action."""

    default_reason = "BULK_ACTION_NOT_FOUND"


class BackfillNotFound(RaftschedError):
    """There is no such backfill."""

    default_reason = "BACKFILL_NOT_FOUND"


class FeedPositionLost(RaftschedError):
    """The events after that index are no longer retained. Read the current state again, and watch from there."""

    default_reason = "FEED_POSITION_LOST"


class ChannelNotFound(RaftschedError):
    """There is no such alert channel."""

    default_reason = "CHANNEL_NOT_FOUND"


class ChannelInUse(RaftschedError):
    """An alert rule uses the channel."""

    default_reason = "CHANNEL_IN_USE"


class CalendarNotFound(RaftschedError):
    """There is no such calendar."""

    default_reason = "CALENDAR_NOT_FOUND"


class CalendarInUse(RaftschedError):
    """The schedule of a job uses the calendar."""

    default_reason = "CALENDAR_IN_USE"


class NotDeadLetter(RaftschedError):
    """The execution is not a dead letter."""

    default_reason = "NOT_DEAD_LETTER"


class NoRetryWaiting(RaftschedError):
    """No execution is waiting for a retry."""

    default_reason = "NO_RETRY_WAITING"


class Unauthenticated(RaftschedError):
    """The call needs a valid token."""

    default_reason = "UNAUTHENTICATED"


class PermissionDenied(RaftschedError):
    """The caller's role does not allow the call."""

    default_reason = "PERMISSION_DENIED"


class GrantNotFound(RaftschedError):
    """There is no token or other grant of that name."""

    default_reason = "GRANT_NOT_FOUND"


class Overloaded(Unavailable):
    """The nodes cannot queue any more requests; try again shortly."""

    default_reason = "OVERLOADED"


class DisksNearlyFull(RaftschedError):
    """The nodes' disks are nearly full, so new work is rejected: delete jobs, or free disk space."""

    default_reason = "DISKS_NEARLY_FULL"


class NoQuorum(Unavailable):
    """The cluster has no leader that a majority follows, so nothing can be made durable."""

    default_reason = "NO_QUORUM"


class OutcomeUnknown(Unavailable):
    """The quorum did not respond in time; the request may still be applied."""

    default_reason = "OUTCOME_UNKNOWN"


class NodeDraining(Unavailable):
    """The node is shutting down."""

    default_reason = "NODE_DRAINING"


class NodeDiverged(Unavailable):
    """The node's state differs from the quorum's, so it has stopped serving."""

    default_reason = "NODE_DIVERGED"


class NodeNotReady(Unavailable):
    """The node's disk or Raft thread is hanging."""

    default_reason = "NODE_NOT_READY"


class NotAMember(Unavailable):
    """The node was removed from the cluster, or has not been added yet."""

    default_reason = "NOT_A_MEMBER"


class LeaseOver(RaftschedError):
    """The execution is no longer leased under that token; another run of it may have begun."""

    default_reason = "LEASE_OVER"


class KeyNotOwned(RaftschedError):
    """The key is not claimed under that token: the claim has expired, or another run has claimed the key since."""

    default_reason = "KEY_NOT_OWNED"


_BY_REASON: dict[str, type[RaftschedError]] = {
    "INVALID_FIELD": InvalidField,
    "DEPENDENCY_CYCLE": DependencyCycle,
    "UNKNOWN_NODE": UnknownNode,
    "NODE_TOO_OLD": NodeTooOld,
    "FIELD_NOT_IMPLEMENTED": NotImplementedField,
    "JOB_NOT_FOUND": JobNotFound,
    "EXECUTION_NOT_FOUND": ExecutionNotFound,
    "RESULT_REMOVED": ResultRemoved,
    "NO_RESULT": NoResult,
    "WORKFLOW_NOT_FOUND": WorkflowNotFound,
    "QUEUE_NOT_FOUND": QueueNotFound,
    "UNKNOWN_NAME": UnknownName,
    "NAME_TAKEN": NameTaken,
    "JOB_KEY_TAKEN": JobKeyTaken,
    "IDEMPOTENCY_CONFLICT": IdempotencyConflict,
    "SIGNAL_CONFLICT": SignalConflict,
    "JOB_RUNNING": JobRunning,
    "JOB_FINISHED": JobFinished,
    "EXECUTION_FINISHED": ExecutionFinished,
    "JOB_STATE_FORBIDS": JobStateForbids,
    "ETAG_MISMATCH": EtagMismatch,
    "OWNED_BY_OTHER": OwnedByOther,
    "OVERLAP_REFUSED": OverlapRefused,
    "BULK_ACTION_NOT_FOUND": BulkActionNotFound,
    "BACKFILL_NOT_FOUND": BackfillNotFound,
    "FEED_POSITION_LOST": FeedPositionLost,
    "CHANNEL_NOT_FOUND": ChannelNotFound,
    "CHANNEL_IN_USE": ChannelInUse,
    "CALENDAR_NOT_FOUND": CalendarNotFound,
    "CALENDAR_IN_USE": CalendarInUse,
    "NOT_DEAD_LETTER": NotDeadLetter,
    "NO_RETRY_WAITING": NoRetryWaiting,
    "UNAUTHENTICATED": Unauthenticated,
    "PERMISSION_DENIED": PermissionDenied,
    "GRANT_NOT_FOUND": GrantNotFound,
    "OVERLOADED": Overloaded,
    "DISKS_NEARLY_FULL": DisksNearlyFull,
    "NO_QUORUM": NoQuorum,
    "OUTCOME_UNKNOWN": OutcomeUnknown,
    "NODE_DRAINING": NodeDraining,
    "NODE_DIVERGED": NodeDiverged,
    "NODE_NOT_READY": NodeNotReady,
    "NOT_A_MEMBER": NotAMember,
    "LEASE_OVER": LeaseOver,
    "KEY_NOT_OWNED": KeyNotOwned,
}


# End of the generated part.


class JobFailed(NoResult):
    """The job ended without a result; `metadata["state"]` holds its final state."""

    default_reason = "JOB_FAILED"


class ChildFailed(JobFailed):
    """A child has ended without success; `metadata["job_id"]` names it."""

    default_reason = "CHILD_FAILED"
    permanent = True


class JournalMismatch(RaftschedError):
    """A handler has left the path of its earlier runs; `metadata["position"]` names the entry that it missed."""

    default_reason = "JOURNAL_MISMATCH"
    permanent = True


class WaitTimeout(NoResult, TimeoutError):
    """The wait timed out before the job had a result. The job itself continues."""

    default_reason = "WAIT_TIMEOUT"


class DeadlineExceeded(Unavailable):
    """No node responded in time; a requested change may still be applied."""

    default_reason = "DEADLINE_EXCEEDED"


class ClientClosed(RaftschedError):
    """The client has been closed."""

    default_reason = "CLIENT_CLOSED"


class ForkedWhileOpen(RaftschedError):
    """This process was forked while a client was connected. Close clients before forking, or connect after it."""

    default_reason = "FORKED_WHILE_OPEN"


class CannotCallHere(RaftschedError):
    """This thread or process cannot make calls, for example while the interpreter shuts down. Nothing was sent."""

    default_reason = "CANNOT_CALL_HERE"


class OtherEventLoop(RaftschedError):
    """Another running event loop uses this Client: create one Client per loop, or share a SyncClient."""

    default_reason = "OTHER_EVENT_LOOP"


class HandlersStuck(RaftschedError):
    """Stuck handlers that ignore being stopped occupy all of the worker's slots, so it cannot start any execution."""

    default_reason = "HANDLERS_STUCK"


# The classes for errors without ErrorInfo, which come from gRPC itself. A node that is stopping cuts calls off with
# CANCELLED. Their outcome is as unknown as that of a call that lost its connection.
_BY_CODE: dict[int, type[RaftschedError]] = {
    code_pb2.UNAVAILABLE: Unavailable,
    code_pb2.CANCELLED: Unavailable,
    code_pb2.DEADLINE_EXCEEDED: DeadlineExceeded,
    code_pb2.INVALID_ARGUMENT: InvalidField,
}


def permanent(error: RaftschedError) -> RaftschedError:
    """Sets `permanent`, for an error that every retry of the execution would meet again. Returns the error."""
    error.permanent = True
    return error


def is_refusal(error: RaftschedError) -> bool:
    """Whether the cluster has refused the request itself, so that another attempt of a handler would fare no better."""
    is_final = error.status_code in (code_pb2.INVALID_ARGUMENT, code_pb2.FAILED_PRECONDITION)
    return is_final and not isinstance(error, LeaseOver | NodeTooOld | Unavailable | DisksNearlyFull)


def from_rpc(failure: "grpc.aio.AioRpcError") -> RaftschedError:
    """Returns the exception for a failed call of the gRPC library."""
    trailing: Any = failure.trailing_metadata()
    details = next((value for key, value in trailing or () if key == _DETAILS_KEY), b"")
    details = details if isinstance(details, bytes) else details.encode()
    return from_status(failure.code().value[0], failure.details() or "", details)


def from_status(code: int, message: str, details: bytes = b"") -> RaftschedError:
    """Returns the exception for a failed call, chosen by ErrorInfo.reason or else by the status code.

    `details` is a serialized google.rpc.Status.
    """
    try:
        status = status_pb2.Status.FromString(details)
    except DecodeError:
        status = status_pb2.Status()
    return _typed(code, message, status.details)


def from_refusal(refusal: job_pb2.CreateError) -> RaftschedError:
    """Returns the exception for one rejected request of a bulk call, as if that request had been sent alone."""
    return _typed(refusal.code, refusal.message, refusal.details)


def _typed(code: int, message: str, details: Iterable[Any]) -> RaftschedError:
    if code not in code_pb2.Code.values():
        code = code_pb2.UNKNOWN
    info = error_details_pb2.ErrorInfo()
    violations: list[FieldViolation] = []
    for detail in details:
        if detail.Is(info.DESCRIPTOR):
            detail.Unpack(info)
        elif detail.Is(error_details_pb2.BadRequest.DESCRIPTOR):
            bad_request = error_details_pb2.BadRequest()
            detail.Unpack(bad_request)
            violations.extend(FieldViolation(item.field, item.description) for item in bad_request.field_violations)
    cls = _BY_REASON.get(info.reason) or _BY_CODE.get(code, RaftschedError)
    if code == code_pb2.UNIMPLEMENTED and not info.reason:
        # gRPC itself returns this code for a method that the node's release lacks.
        needed = f"This call needs raftsched {_NEWEST_CALLS} or later on the nodes ({message})"
        return NodeTooOld(needed, metadata={"release": _NEWEST_CALLS}, code=code)
    field = violations[0].field if violations else ""
    return cls(
        message,
        reason=info.reason or cls.default_reason or code_pb2.Code.Name(code),
        field=field,
        metadata=dict(info.metadata),
        violations=violations,
        code=code,
    )
