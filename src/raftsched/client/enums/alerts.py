# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class AlertKind(StrEnum):
    """The condition that an alert reports. The kinds up to SKIPPED (numbers below 20) are the conditions of rules. The
    others are cluster alarms, which need no rule.

    * STARTS_LATE: An execution started more than the threshold after it was due.
    * NEVER_STARTED: An occurrence has been due for longer than the threshold, and has not started.
    * RUNS_TOO_LONG: An attempt has been running for longer than the threshold.
    * SILENT: The job came due more than the threshold ago and has not succeeded since, whatever the cause.
    * REPEATED_FAILURES: Several attempts in a row have failed.
    * DEAD_LETTER: An execution became a dead letter.
    * SKIPPED: An occurrence was skipped.
    * QUEUE_STALLED: The oldest ready execution of a queue has waited too long.
    * DISK_FULL: A node's disk is nearly full.
    * NO_NEW_WORK: New work is refused, because too many nodes' disks are nearly full.
    * NODE_DOWN: The leader has received nothing from a member for a minute.
    * NODE_BEHIND: A member runs a release that is too old.
    * GRANT_EXPIRING: A token or another grant expires soon, or has expired within the last day.
    * CLOCK: A node's clock is wrong, or the cluster's replicated clock was set back.
    * NO_QUORUM: The node that serves the request has no leader. This alarm appears only in ListAlerts, because
      recording and delivering it would need a quorum.
    * CREDENTIAL_UNUSABLE: A node has refused a changed certificate, key, CA or cluster secret file, or uses TLS files
      that do not work.
    * DISK_FILLING: A member's disk is forecast to be full soon.
    * SIZE_BUDGET: The size budget is about to remove history, stays exceeded, or does not fit a disk.
    * CIRCUIT_OPEN: A circuit breaker is open.
    * STANDARD_ERROR: A shell job's command has succeeded, but has written to standard error. Unlike other alarms, it is
      about a job, and belongs to that job's namespace. It lasts until a later run is clean.
    """

    __module__ = "raftsched.client.types.alerts"

    UNSPECIFIED = "UNSPECIFIED"
    STARTS_LATE = "STARTS_LATE"
    NEVER_STARTED = "NEVER_STARTED"
    RUNS_TOO_LONG = "RUNS_TOO_LONG"
    SILENT = "SILENT"
    REPEATED_FAILURES = "REPEATED_FAILURES"
    DEAD_LETTER = "DEAD_LETTER"
    SKIPPED = "SKIPPED"
    QUEUE_STALLED = "QUEUE_STALLED"
    CERTIFICATE_EXPIRING = "CERTIFICATE_EXPIRING"
    DISK_FULL = "DISK_FULL"
    NO_NEW_WORK = "NO_NEW_WORK"
    TOO_MANY_DEAD_LETTERS = "TOO_MANY_DEAD_LETTERS"
    NODE_DOWN = "NODE_DOWN"
    NODE_BEHIND = "NODE_BEHIND"
    GRANT_EXPIRING = "GRANT_EXPIRING"
    CLOCK = "CLOCK"
    NO_QUORUM = "NO_QUORUM"
    CREDENTIAL_UNUSABLE = "CREDENTIAL_UNUSABLE"
    DISK_FILLING = "DISK_FILLING"
    SIZE_BUDGET = "SIZE_BUDGET"
    CIRCUIT_OPEN = "CIRCUIT_OPEN"
    STANDARD_ERROR = "STANDARD_ERROR"


class AlertEnd(StrEnum):
    """The reason why an alert was resolved although its condition had not cleared.

    * UNSPECIFIED: The alert is open, its condition has cleared, or the reason was not recorded.
    * JOB_SUCCEEDED: The job has succeeded since, but its dead letters have been neither replayed nor discarded.
    * JOB_ENDED: The job was cancelled, deleted or replaced.
    * UNWATCHED: The rule was changed or deleted, or the job no longer matches it.
    """

    __module__ = "raftsched.client.types.alerts"

    UNSPECIFIED = "UNSPECIFIED"
    JOB_SUCCEEDED = "JOB_SUCCEEDED"
    JOB_ENDED = "JOB_ENDED"
    UNWATCHED = "UNWATCHED"


class ChannelState(StrEnum):
    """The delivery state of an alert channel.

    * UNTRIED: The channel has made no delivery attempt since it was created or replaced.
    * WORKING: The last message was delivered.
    * FAILING: The last attempt failed, and the channel keeps retrying.
    * THROTTLED: The receiver has responded with Retry-After, so nothing is sent before retry_time.
    * STOPPED: The receiver has rejected the channel permanently. Messages stay queued until a test message is delivered
      or PutAlertChannel replaces the channel.
    """

    __module__ = "raftsched.client.types.alerts"

    UNSPECIFIED = "UNSPECIFIED"
    UNTRIED = "UNTRIED"
    WORKING = "WORKING"
    FAILING = "FAILING"
    THROTTLED = "THROTTLED"
    STOPPED = "STOPPED"


class DeliveryState(StrEnum):
    """The state of a message.

    * PENDING: The message waits for its first or next attempt.
    * FAILED: All attempts have failed.
    """

    __module__ = "raftsched.client.types.alerts"

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    DELIVERED = "DELIVERED"
    FAILED = "FAILED"
