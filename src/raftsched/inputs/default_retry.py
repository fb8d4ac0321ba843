"""Decides the attempts and the backoff of a job that does not name them.

| Job | Default |
|---|---|
| a shell command, or a job that starts at most once | one attempt |
| with a start deadline below an hour, or ticks less than an hour apart | three attempts, 1 s and 2 s apart |
| any other | ten attempts over about 45 minutes, which the SDK calls LONG_RETRY |

A policy that names its attempts or any part of its backoff takes the other parts from the constants in `limits.py`.
Only the single attempt of the first row holds for it too.
"""

from typing import NamedTuple

from raftsched.common.tick_gaps import ticks_within_an_hour
from raftsched.internal.v1.command_pb2 import Profile
from raftsched.model import limits
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.v1 import job_pb2

_OWN_PARTS = ("max_elapsed", "non_retryable_errors")


class Attempts(NamedTuple):
    """The attempts and the backoff of a policy, as the fields of a Profile."""

    max_attempts: int = limits.MAX_ATTEMPTS_DEFAULT
    initial_backoff_ms: int = limits.INITIAL_BACKOFF_DEFAULT_MS
    max_backoff_ms: int = limits.MAX_BACKOFF_DEFAULT_MS
    multiplier: float = limits.MULTIPLIER_DEFAULT
    backoff_jitter: float = 0.0
    backoff: int = 0


_ONCE, _SHORT = Attempts(max_attempts=1), Attempts()
_LONG = Attempts(10, 2 * limits.SECOND_MS, 10 * limits.MINUTE_MS, multiplier=4.0, backoff_jitter=0.25)


def ticks_often(job: job_pb2.Job) -> bool:
    """Whether the job has ticks less than an hour apart, which a waiting retry would hold up."""
    if job.HasField("cron"):
        return ticks_within_an_hour([job.cron.expression, *job.cron.more_expressions])
    return job.HasField("interval") and job.interval.every.seconds < limits.HOUR_MS // limits.SECOND_MS


def default_attempts(job: job_pb2.Job, *, is_frequent: bool) -> Attempts:
    """Returns the job's default. `is_frequent` says that it `ticks_often`."""
    if job.at_most_once or job.handler == SHELL_HANDLER:
        return _ONCE
    is_urgent = 0 < job.start_deadline.seconds < limits.HOUR_MS // limits.SECOND_MS
    return _SHORT if is_frequent or is_urgent else _LONG


def apply_default(profile: Profile, job: job_pb2.Job, *, is_frequent: bool) -> None:
    """Gives the job's default to its profile, which has the job's valid policy with the constants in `limits.py`.

    A default that is spelled out counts as one, so a job that is read and saved again keeps its profile.
    """
    default = default_attempts(job, is_frequent=is_frequent)
    if not _names_attempts_or_backoff(job.retry):
        for name, value in default._asdict().items():
            setattr(profile, name, value)
    elif default == _ONCE and not job.retry.max_attempts:
        profile.max_attempts = 1
    stored = Attempts(*(getattr(profile, name) for name in Attempts._fields))
    profile.takes_task_limits = True
    profile.has_default_attempts = stored == default or not job.retry.max_attempts


def has_default(job: job_pb2.Job, *, is_frequent: bool) -> bool:
    """Whether a stored job, whose message has every part of its policy, has the default attempts and backoff."""
    return _attempts_of(job.retry) == default_attempts(job, is_frequent=is_frequent)


def reset_attempts(retry: job_pb2.RetryPolicy, attempts: int) -> None:
    """Gives a stored policy the default's `attempts`. A backoff that had only come with its own attempts goes too."""
    if _names_attempts_or_backoff(retry):
        retry.max_attempts = attempts
    if _attempts_of(retry) == Attempts(attempts):
        reset_to_default(retry)


def reset_to_default(retry: job_pb2.RetryPolicy) -> None:
    """Clears the attempts and the backoff."""
    for field, _ in retry.ListFields():
        if field.name not in _OWN_PARTS:
            retry.ClearField(field.name)


def _names_attempts_or_backoff(retry: job_pb2.RetryPolicy) -> bool:
    return any(field.name not in _OWN_PARTS for field, _ in retry.ListFields())


def _attempts_of(retry: job_pb2.RetryPolicy) -> Attempts:
    delays_ms = retry.initial_backoff.ToMilliseconds(), retry.max_backoff.ToMilliseconds()
    backoff = 0 if retry.backoff == job_pb2.BACKOFF_EXPONENTIAL else retry.backoff
    return Attempts(retry.max_attempts, *delays_ms, retry.multiplier, retry.jitter, backoff)
