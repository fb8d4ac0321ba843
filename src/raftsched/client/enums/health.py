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
    * NO_WORKER: Executions are waiting in a queue that is not paused, but that no worker serves.
    * NO_HANDLER: Executions wait for a handler that no worker of their queue has.
    * WORKER_EJECTED: A worker is proven broken: it keeps failing while other workers succeed. It gets only probes.
      Since 0.6.0.
    * WORKER_PROBED: A worker gets only probes, since its last attempts failed. The jobs may be at fault. Since 0.7.0.
    * HANDLER_PACED: A handler is paced, because its attempts keep failing. Since 0.7.0.
    * WORKER_ABSENT: A worker is silent, and the cluster waits for its runs that start at most once. Since 0.6.0.
    * WORKER_STALLED: A worker's heartbeats arrive, but its results do not. Since 0.7.0.
    * LINK: The network link between two voters is down or loses packets, though both are running. Since 0.7.0.
    * STANDARD_ERROR: A shell job's command has succeeded, but has written to standard error. Since 0.7.0.
    * WORKER_WARNING: A worker reports a fault of its own configuration, such as a bad line in an environment file.
      Since 0.7.0.
    * FAILING: Jobs are being retried, or have a dead letter and no success since.
    * DEAD_LETTERS: Executions have failed permanently.
    * ALERT: A rule has open alerts.
    * NODE_OVERLOADED: A member cannot keep up with its workers, so more workers would not help. It is still SERVING.
      Since 0.5.0.
    * DISK_FILLING: A member's disk will soon be full, if the state keeps growing as it does. Since 0.5.0.
    * SIZE_BUDGET: The size budget is about to remove history, stays exceeded, or does not fit a disk. Since 0.5.0.
    * UNREGISTERED_SCHEDULE: A running worker has a task whose schedule it could not register. Since 0.5.0.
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
    FAILING = "FAILING"
    DEAD_LETTERS = "DEAD_LETTERS"
    ALERT = "ALERT"
    NODE_OVERLOADED = "NODE_OVERLOADED"
    DISK_FILLING = "DISK_FILLING"
    SIZE_BUDGET = "SIZE_BUDGET"
    UNREGISTERED_SCHEDULE = "UNREGISTERED_SCHEDULE"
