"""Deducts the time that a job has waited in the outbox from its delays and its start deadline.

The cluster counts these limits from the moment at which it registers a job. Without the deduction, a job would run late
by the length of an outage, and even after its deadline. The row itself keeps the job as the application wrote it.

A job with a job key is exempt. Other sends change its stored job, so the cluster can recognize a repeat only if the
request is identical. Its full delay also lets the rows that an outage has left merge into one run.
"""

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import DecodeError

from raftsched.client.errors import IdempotencyConflict, RaftschedError
from raftsched.client.messages.task_payloads import attached_rules, has_rules, set_rules
from raftsched.model.limits import SECOND_MS
from raftsched.v1 import job_pb2

# The fields that `after_wait` can change, as the metadata "differs" of an IdempotencyConflict names them.
_DEDUCTED_FIELDS = frozenset(
    {"run_at", "start_deadline", "jitter", "jitter_mode", "cron.start", "cron.end", "interval.start", "interval.end"}
)


def has_time_limits(serialized: bytes) -> bool:
    """Whether the job has times from which its wait is deducted."""
    try:
        job = job_pb2.Job.FromString(serialized)
    except DecodeError:
        # The attempt to register these bytes reports the error.
        return False
    if job.key:
        return False
    if job.HasField("run_at"):
        return job.HasField("start_deadline")
    if job.HasField("interval") and not job.interval.HasField("start"):
        return True
    return any(map(job.HasField, ("delay", "start_delay", "end_delay")))


def after_wait(serialized: bytes, committed_ms: int, now_ms: int) -> bytes | None:
    """Returns the job to register now, so that it runs as if it had been registered at `committed_ms`.

    Returns None if it is too late for any run. Only whole seconds are deducted. A job that is sent promptly is
    therefore unchanged, and the cluster stores few distinct settings for a large backlog.
    """
    job = job_pb2.Job.FromString(serialized)
    waited_ms = max(0, now_ms - committed_ms)
    if job.HasField("delay") or job.HasField("run_at"):
        due_ms = max(committed_ms + job.delay.ToMilliseconds(), job.run_at.ToMilliseconds())
        if job.HasField("start_deadline") and now_ms > due_ms:
            if now_ms - due_ms >= job.start_deadline.ToMilliseconds():
                return None
            _shorten_start_window(job, now_ms - due_ms)
    elif job.HasField("end_delay") and waited_ms >= job.end_delay.ToMilliseconds():
        return None
    if job.HasField("interval") and not job.interval.HasField("start"):
        _keep_phase(job, waited_ms)
    elif job.HasField("start_delay"):
        _shorten(job.start_delay, waited_ms)
    for field in filter(job.HasField, ("delay", "end_delay")):
        _shorten(getattr(job, field), waited_ms)
    if has_rules(job):
        # If a task is sent twice under one request id, both its settings and the deducted fields may differ. The client
        # resolves that conflict (client/transport/repeats.py), so the job lists the deducted fields for it.
        set_rules(job, attached_rules(job)._replace(deducted=tuple(sorted(_DEDUCTED_FIELDS))))
    return job.SerializeToString()


def differs_only_in_time_limits(error: RaftschedError) -> bool:
    """Whether the error says that the request id has created the same job already, after a wait of another length."""
    differences = filter(None, error.metadata.get("differs", "").split(", "))
    return isinstance(error, IdempotencyConflict) and _DEDUCTED_FIELDS.issuperset(differences)


def _shorten_start_window(job: job_pb2.Job, late_ms: int) -> None:
    """Shortens the start deadline of an overdue job, and its jitter, which must stay shorter than the deadline."""
    _shorten(job.start_deadline, late_ms, at_least_ms=SECOND_MS)
    if job.HasField("jitter"):
        _shorten(job.jitter, late_ms)
        if not job.jitter.ToMilliseconds():
            job.ClearField("jitter_mode")


def _keep_phase(job: job_pb2.Job, waited_ms: int) -> None:
    """Starts an interval at the next of the ticks that it would have had without the wait."""
    every_ms, deducted_ms = job.interval.every.ToMilliseconds(), _whole_seconds_ms(waited_ms)
    if every_ms and deducted_ms:
        left_ms = (job.start_delay.ToMilliseconds() or every_ms) - deducted_ms
        job.start_delay.FromMilliseconds(left_ms if left_ms > 0 else left_ms % every_ms or 1)


def _shorten(duration: Duration, by_ms: int, at_least_ms: int = 0) -> None:
    if deducted_ms := _whole_seconds_ms(by_ms):
        duration.FromMilliseconds(max(at_least_ms, duration.ToMilliseconds() - deducted_ms))


def _whole_seconds_ms(length_ms: int) -> int:
    return length_ms - length_ms % SECOND_MS
