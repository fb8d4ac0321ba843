"""Every error that a node raises on purpose, each with its gRPC status code.

The docstring of a class is its default message. Callers receive `metadata` as google.rpc.ErrorInfo metadata, and
`field` as a google.rpc.BadRequest field violation.
"""

from enum import IntEnum


class Code(IntEnum):
    """The canonical status codes this project uses, by their numbers in google.rpc.Code."""

    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class RaftschedError(Exception):
    """The request could not be carried out."""

    code: Code = Code.INTERNAL
    # Stable, UPPER_SNAKE_CASE; programs switch on it.
    reason: str = "INTERNAL"

    def __init__(self, message: str = "", *, field: str = "", **metadata: str) -> None:
        self.message = message or (type(self).__doc__ or "").strip()
        self.field = field
        self.metadata = metadata
        super().__init__(self.message)

    def __str__(self) -> str:
        return f"{self.field}: {self.message}" if self.field else self.message


# Generated from proto/python.toml by proto/generate.py. DO NOT EDIT from here to the end marker!


class InvalidField(RaftschedError):
    """A field's value is not allowed."""

    code = Code.INVALID_ARGUMENT
    reason = "INVALID_FIELD"


class DependencyCycle(InvalidField):
    """The dependencies of these jobs form a cycle."""

    code = Code.INVALID_ARGUMENT
    reason = "DEPENDENCY_CYCLE"


class UnknownNode(InvalidField):
    """The workflow has no node of that name."""

    code = Code.INVALID_ARGUMENT
    reason = "UNKNOWN_NODE"


class NodeTooOld(RaftschedError):
    """The request needs a level that the cluster has not reached; upgrade every node."""

    code = Code.FAILED_PRECONDITION
    reason = "NODE_TOO_OLD"


class NotImplementedField(RaftschedError):
    """This field is part of the API, but this version does not support it yet."""

    code = Code.UNIMPLEMENTED
    reason = "FIELD_NOT_IMPLEMENTED"


class JobNotFound(RaftschedError):
    """There is no such job."""

    code = Code.NOT_FOUND
    reason = "JOB_NOT_FOUND"


class ExecutionNotFound(RaftschedError):
    """There is no such execution."""

    code = Code.NOT_FOUND
    reason = "EXECUTION_NOT_FOUND"


class ResultRemoved(JobNotFound, ExecutionNotFound):
    """The job has succeeded, but retention or the size budget has removed its result."""

    code = Code.NOT_FOUND
    reason = "RESULT_REMOVED"


class NoResult(RaftschedError):
    """The execution has not succeeded, so it has no result."""

    code = Code.FAILED_PRECONDITION
    reason = "NO_RESULT"


class WorkflowNotFound(RaftschedError):
    """There is no such workflow."""

    code = Code.NOT_FOUND
    reason = "WORKFLOW_NOT_FOUND"


class QueueNotFound(RaftschedError):
    """There is no such queue."""

    code = Code.NOT_FOUND
    reason = "QUEUE_NOT_FOUND"


class UnknownName(RaftschedError):
    """No job of this cluster has ever used that name."""

    code = Code.NOT_FOUND
    reason = "UNKNOWN_NAME"


class NameTaken(RaftschedError):
    """Another job of this namespace has that name."""

    code = Code.ALREADY_EXISTS
    reason = "NAME_TAKEN"


class JobKeyTaken(RaftschedError):
    """An unfinished job of another tenant has that job key; put the tenant into the key."""

    code = Code.ALREADY_EXISTS
    reason = "JOB_KEY_TAKEN"


class IdempotencyConflict(RaftschedError):
    """That request_id was used before for a different request."""

    code = Code.ALREADY_EXISTS
    reason = "IDEMPOTENCY_CONFLICT"


class SignalConflict(RaftschedError):
    """That signal was sent before with a different value."""

    code = Code.ALREADY_EXISTS
    reason = "SIGNAL_CONFLICT"


class JobRunning(RaftschedError):
    """An execution of the job is running; it cannot be cancelled now."""

    code = Code.FAILED_PRECONDITION
    reason = "JOB_RUNNING"


class JobFinished(RaftschedError):
    """The job has finished; there is nothing to cancel."""

    code = Code.FAILED_PRECONDITION
    reason = "JOB_FINISHED"


class ExecutionFinished(RaftschedError):
    """The execution has finished; there is nothing to cancel."""

    code = Code.FAILED_PRECONDITION
    reason = "EXECUTION_FINISHED"


class JobStateForbids(RaftschedError):
    """The job's current state does not allow this request."""

    code = Code.FAILED_PRECONDITION
    reason = "JOB_STATE_FORBIDS"


class EtagMismatch(RaftschedError):
    """The job has changed since it was read; read it again."""

    code = Code.ABORTED
    reason = "ETAG_MISMATCH"


class OwnedByOther(RaftschedError):
    """The resource belongs to another application."""

    code = Code.FAILED_PRECONDITION
    reason = "OWNED_BY_OTHER"


class OverlapRefused(RaftschedError):
    """The job's overlap policy does not let it run now."""

    code = Code.FAILED_PRECONDITION
    reason = "OVERLAP_REFUSED"


class BulkActionNotFound(RaftschedError):
    """There is no such bulk action."""

    code = Code.NOT_FOUND
    reason = "BULK_ACTION_NOT_FOUND"


class BackfillNotFound(RaftschedError):
    """There is no such backfill."""

    code = Code.NOT_FOUND
    reason = "BACKFILL_NOT_FOUND"


class FeedPositionLost(RaftschedError):
    """The events after that index are no longer kept. Read the present state again, and watch from there."""

    code = Code.FAILED_PRECONDITION
    reason = "FEED_POSITION_LOST"


class ChannelNotFound(RaftschedError):
    """There is no such alert channel."""

    code = Code.NOT_FOUND
    reason = "CHANNEL_NOT_FOUND"


class ChannelInUse(RaftschedError):
    """An alert rule uses the channel."""

    code = Code.FAILED_PRECONDITION
    reason = "CHANNEL_IN_USE"


class CalendarNotFound(RaftschedError):
    """There is no such calendar."""

    code = Code.NOT_FOUND
    reason = "CALENDAR_NOT_FOUND"


class CalendarInUse(RaftschedError):
    """The schedule of a job uses the calendar."""

    code = Code.FAILED_PRECONDITION
    reason = "CALENDAR_IN_USE"


class NotDeadLetter(RaftschedError):
    """The execution is not a dead letter."""

    code = Code.FAILED_PRECONDITION
    reason = "NOT_DEAD_LETTER"


class NoRetryWaiting(RaftschedError):
    """There is no pending retry to bring forward."""

    code = Code.FAILED_PRECONDITION
    reason = "NO_RETRY_WAITING"


class Unauthenticated(RaftschedError):
    """The call needs a valid token."""

    code = Code.UNAUTHENTICATED
    reason = "UNAUTHENTICATED"


class PermissionDenied(RaftschedError):
    """The caller's role does not allow the call."""

    code = Code.PERMISSION_DENIED
    reason = "PERMISSION_DENIED"


class GrantNotFound(RaftschedError):
    """There is no token or other grant of that name."""

    code = Code.NOT_FOUND
    reason = "GRANT_NOT_FOUND"


class TooManyRequests(RaftschedError):
    """This node has too many requests waiting; try again shortly."""

    code = Code.RESOURCE_EXHAUSTED
    reason = "OVERLOADED"


class DisksNearlyFull(RaftschedError):
    """The nodes' disks are nearly full, so new work is refused: delete jobs, or free disk space."""

    code = Code.RESOURCE_EXHAUSTED
    reason = "DISKS_NEARLY_FULL"


class NoQuorum(RaftschedError):
    """The cluster has no leader that a majority follows, so nothing can be made durable; try again."""

    code = Code.UNAVAILABLE
    reason = "NO_QUORUM"


class OutcomeUnknown(RaftschedError):
    """The quorum did not respond in time; the request may still be carried out. Repeat it with the same request_id."""

    code = Code.UNAVAILABLE
    reason = "OUTCOME_UNKNOWN"


class NodeDraining(RaftschedError):
    """This node is shutting down; use another."""

    code = Code.UNAVAILABLE
    reason = "NODE_DRAINING"


class NodeDiverged(RaftschedError):
    """This node's state differs from the quorum's; it serves nothing until it is rebuilt."""

    code = Code.UNAVAILABLE
    reason = "NODE_DIVERGED"


class NodeNotReady(RaftschedError):
    """This node's disk or core thread hangs; use another."""

    code = Code.UNAVAILABLE
    reason = "NODE_NOT_READY"


class NotAMember(RaftschedError):
    """This node was removed from the cluster, or has not been added yet; use another."""

    code = Code.UNAVAILABLE
    reason = "NOT_A_MEMBER"


class LeaseOver(RaftschedError):
    """The execution is not leased under that token any more: another run of it may have begun."""

    code = Code.FAILED_PRECONDITION
    reason = "LEASE_OVER"


class KeyNotOwned(RaftschedError):
    """The key is not claimed under that token: the claim has expired, or another run has claimed the key since."""

    code = Code.FAILED_PRECONDITION
    reason = "KEY_NOT_OWNED"


# End of the generated part.


class TooManyBulkActions(RaftschedError):
    """Too many bulk actions are running; wait for one to end, or cancel one."""

    code = Code.FAILED_PRECONDITION
    reason = "TOO_MANY_BULK_ACTIONS"


class CalendarChanged(RaftschedError):
    """The calendar was changed by somebody else meanwhile; try again."""

    code = Code.ABORTED
    reason = "CALENDAR_CHANGED"


class IllegalTransition(RaftschedError):
    """The execution's current state does not allow this event."""

    code = Code.FAILED_PRECONDITION
    reason = "ILLEGAL_TRANSITION"


class DiskFull(RaftschedError):
    """This node's disk has no space for the request: free some space, or use another node."""

    code = Code.RESOURCE_EXHAUSTED
    reason = "DISK_FULL"


class ReadTimeout(RaftschedError):
    """This node did not catch up in time: it lags, or it reaches no majority. Retry, or use another node."""

    code = Code.DEADLINE_EXCEEDED
    reason = "READ_TIMEOUT"


class ClockUnsure(RaftschedError):
    """This node has not checked its clock yet, so it does not know when jobs are due; use another node, or retry."""

    code = Code.UNAVAILABLE
    reason = "CLOCK_UNSURE"


class MemberExists(RaftschedError):
    """That node, or that address, belongs to the cluster already; remove the node first."""

    code = Code.ALREADY_EXISTS
    reason = "MEMBER_EXISTS"


class NodeNotFound(RaftschedError):
    """The cluster has no such node."""

    code = Code.NOT_FOUND
    reason = "NODE_NOT_FOUND"


class MembershipChangeInProgress(RaftschedError):
    """Another membership change is still in progress; the cluster makes one change at a time."""

    code = Code.FAILED_PRECONDITION
    reason = "MEMBERSHIP_CHANGE_IN_PROGRESS"


class LeaderNotReady(RaftschedError):
    """The newly elected leader is still catching up on earlier log entries; try again."""

    code = Code.FAILED_PRECONDITION
    reason = "LEADER_NOT_READY"


class QuorumAtRisk(RaftschedError):
    """Too few of the remaining nodes are connected to the leader to form a majority."""

    code = Code.FAILED_PRECONDITION
    reason = "QUORUM_AT_RISK"


class PeersMissing(RaftschedError):
    """The settings of the cluster's only node would let it bootstrap a second cluster after losing its disk."""

    code = Code.FAILED_PRECONDITION
    reason = "PEERS_MISSING"


class CannotLead(RaftschedError):
    """That node cannot lead: it does not vote yet, is still catching up, or has no connection to the leader."""

    code = Code.FAILED_PRECONDITION
    reason = "CANNOT_LEAD"


class HelloTimeout(RaftschedError):
    """The worker did not send Hello in time: it was delayed, or waited for another node. Connect again."""

    code = Code.DEADLINE_EXCEEDED
    reason = "HELLO_TIMEOUT"


class ProtocolViolation(RaftschedError):
    """The worker stream carried a message that its protocol does not allow here."""

    code = Code.INVALID_ARGUMENT
    reason = "PROTOCOL_VIOLATION"


class BackupNotRead(RaftschedError):
    """The receiver stopped reading the backup, so the node aborted it. Start the backup again."""

    code = Code.DEADLINE_EXCEEDED
    reason = "BACKUP_NOT_READ"


class WrongCluster(RaftschedError):
    """This node and the worker's session belong to different clusters."""

    code = Code.FAILED_PRECONDITION
    reason = "WRONG_CLUSTER"


class StoreCorrupt(RaftschedError):
    """The data on disk is corrupt; the node stops rather than serve it."""

    code = Code.UNAVAILABLE
    reason = "STORE_CORRUPT"


class OtherFormat(RaftschedError):
    """The data on disk is intact, but another version of raftsched wrote it."""

    code = Code.FAILED_PRECONDITION
    reason = "OTHER_FORMAT"


class CannotConvert(RaftschedError):
    """The node does not start, because the data of an earlier release cannot be converted now."""

    code = Code.FAILED_PRECONDITION
    reason = "CANNOT_CONVERT"


def node_converts() -> NodeNotReady:
    return NodeNotReady("This node is converting the data of an earlier release; try again when it has finished.")


class OtherMachine(Exception):
    """The node must restart with another state machine; see node/conversion/."""


class Settled(OtherMachine):
    """A conversion has ended."""


class Unsettled(OtherFormat, OtherMachine):
    """The state is of an earlier release. A node converts it when it starts."""

    def __init__(self, level: int) -> None:
        super().__init__()
        self.level = level


class ImpossibleState(RaftschedError):
    """The state machine found a state that its rules exclude; the node stops rather than diverge."""

    code = Code.INTERNAL
    reason = "IMPOSSIBLE_STATE"


# These errors stop the node when the state machine raises them. All others reject the command.
FATAL = (ImpossibleState, OtherFormat, StoreCorrupt)
