# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum

from raftsched.client.enums import _AnyCase


class Backoff(StrEnum):
    """How the delay grows from attempt to attempt.

    * UNSPECIFIED: Means EXPONENTIAL.
    * EXPONENTIAL: The delay starts at initial_backoff, and grows by the multiplier each time.
    * FIXED: The delay is always initial_backoff.
    * LINEAR: The delay is initial_backoff times the number of failed attempts.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    EXPONENTIAL = "EXPONENTIAL"
    FIXED = "FIXED"
    LINEAR = "LINEAR"


class JitterMode(StrEnum):
    """The direction in which jitter moves an occurrence's due time. Its `scheduled_for` stays the scheduled time in
    both modes.

    * UNSPECIFIED: Means AFTER.
    * AFTER: The occurrence is due between its scheduled time and the scheduled time plus the jitter.
    * AROUND: The occurrence is due up to the jitter before or after its scheduled time. The offset is the same for all
      occurrences of a job. An occurrence whose due time precedes the job's registration or update is due at once.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    AFTER = "AFTER"
    AROUND = "AROUND"


class OverlapPolicy(StrEnum):
    """What happens to an occurrence that comes due while the job has an unfinished execution.

    * UNSPECIFIED: Means SKIP for cron and interval jobs, and ALLOW for dependent jobs.
    * SKIP: An occurrence that comes due while the previous one is not finished is recorded as skipped.
    * ALLOW: The occurrence runs. If overlap_limit executions are unfinished, it is recorded as skipped.
    * QUEUE: The occurrence waits for earlier ones to finish. If overlap_limit occurrences are already waiting, it is
      recorded as skipped.
    * REPLACE: The unfinished executions are cancelled, and the occurrence runs. It waits for replays instead.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    SKIP = "SKIP"
    ALLOW = "ALLOW"
    QUEUE = "QUEUE"
    REPLACE = "REPLACE"


class IfWaiting(_AnyCase):
    """What a create does if a job with its key waits. It returns that job in both cases.

    * UNSPECIFIED: Means REPLACE.
    * REPLACE: The waiting job keeps its id, and gets the new payload, time, labels and settings.
    * KEEP: The waiting job stays as it is.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    REPLACE = "REPLACE"
    KEEP = "KEEP"


class IfRunning(_AnyCase):
    """What a create does if a job with its key has begun. That includes a job between two attempts.

    * UNSPECIFIED: Means QUEUE.
    * QUEUE: The new job waits until that job has ended.
    * SKIP: No job is created. Unless another job waits, the create returns the job that has begun.
    * REPLACE: The job that has begun is cancelled.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    QUEUE = "QUEUE"
    SKIP = "SKIP"
    REPLACE = "REPLACE"


class CatchUpPolicy(StrEnum):
    """The policy for missed occurrences. An occurrence is missed when it fires more than a second after it was due,
    because the job was paused or the cluster was down or overloaded.

    * UNSPECIFIED: Means LATEST.
    * LATEST: The latest missed occurrence runs. The others are recorded as one skipped range.
    * ALL: Each missed occurrence runs, up to catch_up_limit. It waits while the overlap policy would skip it, or would
      cancel a run for it.
    * NONE: Missed occurrences do not run. As an exception, the latest one runs if it is at most catch_up_window late (a
      minute when unset) and was not missed during a pause.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    LATEST = "LATEST"
    ALL = "ALL"
    NONE = "NONE"


class DependencyRule(StrEnum):
    """The rule decides when a dependent job runs. An upstream succeeds when its execution succeeds. It fails when that
    execution becomes a dead letter, or when the upstream's own rule cannot be met. A cancelled or removed upstream
    counts as skipped, which is neither success nor failure. A successful replay turns a failure into a success, for
    downstream jobs that have not run.

    * UNSPECIFIED: Means ALL_SUCCESS.
    * ALL_SUCCESS: Every upstream has succeeded. The job does not run if an upstream fails or is skipped.
    * ALL_DONE: Every upstream has ended, in any way.
    * ANY_SUCCESS: At least one upstream has succeeded. The job does not run if all upstreams end without a success.
    * NONE_FAILED: Every upstream has succeeded or was skipped. The job does not run if an upstream fails.
    * ANY_FAILED: At least one upstream has failed. The job does not run if all upstreams end without a failure. No job
      can depend on such an error step.
    """

    __module__ = "raftsched.client.types.policies"

    UNSPECIFIED = "UNSPECIFIED"
    ALL_SUCCESS = "ALL_SUCCESS"
    ALL_DONE = "ALL_DONE"
    ANY_SUCCESS = "ANY_SUCCESS"
    NONE_FAILED = "NONE_FAILED"
    ANY_FAILED = "ANY_FAILED"
