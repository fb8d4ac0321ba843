"""Validates the job settings that decide which occurrences run: overlap policy, catch-up policy and start deadline.

The overlap policy applies when an earlier run is still unfinished, and the catch-up policy to missed ticks. The start
deadline says how late an occurrence may still start. `settings.py` calls this while it builds the job's profile, the
stored set of settings that similar jobs share.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.job_settings import JobKind
from raftsched.v1 import job_pb2

_SKIP = job_pb2.OVERLAP_POLICY_SKIP
_ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
_QUEUE = job_pb2.OVERLAP_POLICY_QUEUE
_LATEST = job_pb2.CATCH_UP_POLICY_LATEST
_ALL = job_pb2.CATCH_UP_POLICY_ALL


def overlap_policy(job: job_pb2.Job) -> int:
    """Returns the overlap policy of a recurring or dependent job, with the default that `set_occurrences` applies."""
    return job.overlap or (_ALLOW if job.HasField("dependencies") else _SKIP)


def set_occurrences(profile: command_pb2.Profile, job: job_pb2.Job, kind: JobKind) -> None:
    """Validates the policies, and sets them in the profile. Raises InvalidField.

    The profile must already have the numeric settings, such as `overlap_limit`, which `set_from_table` stores.
    """
    if kind is JobKind.ONE_OFF:
        profile.overlap, profile.catch_up = _ALLOW, _LATEST
    else:
        # Dependent jobs have these policies too: if an upstream recurs, the job runs once for each of its ticks.
        _set_overlap(profile, job.overlap or (_SKIP if kind is JobKind.RECURRING else _ALLOW))
        _set_catch_up(profile, job.catch_up or _LATEST)
    if 0 < profile.start_deadline_ms <= profile.jitter_ms:
        raise InvalidField(
            "must be longer than the jitter, by which each occurrence may be late", field="start_deadline"
        )


def _set_overlap(profile: command_pb2.Profile, overlap: int) -> None:
    if overlap not in job_pb2.OverlapPolicy.values():
        raise InvalidField(f"{overlap} is not a policy; SKIP, ALLOW, QUEUE and REPLACE are allowed", field="overlap")
    limit = profile.overlap_limit
    if limit and overlap not in (_ALLOW, _QUEUE):
        raise InvalidField("applies only to ALLOW and QUEUE; leave it unset", field="overlap_limit")
    profile.overlap = overlap
    profile.overlap_limit = limit or (limits.OVERLAP_QUEUE_DEFAULT if overlap == _QUEUE else 0)


def _set_catch_up(profile: command_pb2.Profile, catch_up: int) -> None:
    if catch_up not in job_pb2.CatchUpPolicy.values():
        raise InvalidField(f"{catch_up} is not a policy; LATEST, ALL and NONE are allowed", field="catch_up")
    profile.catch_up = catch_up
    for field, value in (
        ("catch_up_limit", profile.catch_up_limit),
        ("catch_up_interval", profile.catch_up_interval_ms),
    ):
        if value and catch_up != _ALL:
            raise InvalidField("applies only to ALL; leave it unset", field=field)
