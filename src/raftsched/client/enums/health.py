# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class Verdict(StrEnum):
    """The overall health.

    * UNKNOWN: No problem was found, but the check stopped before it had scanned everything.
    """

    __module__ = "raftsched.client.types.health"

    UNSPECIFIED = "UNSPECIFIED"
    HEALTHY = "HEALTHY"
    UNHEALTHY = "UNHEALTHY"
    UNKNOWN = "UNKNOWN"


class HealthProblemKind(StrEnum):
    """What a health problem is about.

    * NODE: A member is not connected, or not SERVING.
    * ALARM: An alarm of the cluster, such as a full disk.
    * CHANNEL: The latest attempt to deliver a message to an alert channel failed.
    * NO_WORKER: Executions are waiting in a queue that is not paused, but that no worker serves for their namespace.
    * NO_HANDLER: Executions wait for a handler that no worker of their queue has.
    * WORKER_EJECTED: A worker is proven broken: it keeps failing while other workers succeed. It gets only probes.
    * WORKER_PROBED: A worker gets only probes, since its last attempts failed. The jobs may be at fault.
    * HANDLER_PACED: A handler is paced, because its attempts keep failing.
    * WORKER_ABSENT: A worker is silent, and the cluster waits for its runs that start at most once.
    * WORKER_STALLED: A worker's heartbeats arrive, but its results do not.
    * LINK: The network link between two voters is down or loses packets, though both are running.
    * STANDARD_ERROR: A shell job's command has succeeded, but has written to standard error.
    * WORKER_WARNING: A worker reports a fault of its own configuration, such as a bad line in an environment file.
    * HUNG_RUN: An attempt lasts unusually long, and its job skips tick after tick because of it.
    * FAILING: Jobs are being retried, have a dead letter and no success since, or keep having their runs replaced.
    * DEAD_LETTERS: Executions have failed permanently.
    * ALERT: A rule has open alerts.
    * NODE_OVERLOADED: A member cannot keep up with its workers, so more workers would not help. It is still SERVING.
    * DISK_FILLING: A member's disk will soon be full, if the state keeps growing as it does.
    * SIZE_BUDGET: The size budget is about to remove history, stays exceeded, or does not fit a disk.
    * UNREGISTERED_SCHEDULE: A running worker has a task whose schedule it could not register.
    """

    __module__ = "raftsched.client.types.health"

    UNSPECIFIED = "UNSPECIFIED"
    NODE = "NODE"
    ALARM = "ALARM"
    CHANNEL = "CHANNEL"
    NO_WORKER = "NO_WORKER"
    NO_HANDLER = "NO_HANDLER"
    WORKER_EJECTED = "WORKER_EJECTED"
    WORKER_PROBED = "WORKER_PROBED"
    HANDLER_PACED = "HANDLER_PACED"
    WORKER_ABSENT = "WORKER_ABSENT"
    WORKER_STALLED = "WORKER_STALLED"
    LINK = "LINK"
    STANDARD_ERROR = "STANDARD_ERROR"
    WORKER_WARNING = "WORKER_WARNING"
    HUNG_RUN = "HUNG_RUN"
    FAILING = "FAILING"
    DEAD_LETTERS = "DEAD_LETTERS"
    ALERT = "ALERT"
    NODE_OVERLOADED = "NODE_OVERLOADED"
    DISK_FILLING = "DISK_FILLING"
    SIZE_BUDGET = "SIZE_BUDGET"
    UNREGISTERED_SCHEDULE = "UNREGISTERED_SCHEDULE"
