"""Validates a job's settings, and serializes them to its *profile*.

A profile holds everything that similar jobs have in common, such as handler, queue and retry policy, and is stored once
for all of them. Tenant and concurrency key belong to the profile too, but vary far more than the other settings. So the
other settings are validated once and cached as a template, into which those two values are spliced.
"""

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Any, NamedTuple

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message

from raftsched.inputs import validate
from raftsched.inputs.canonical import canonical_between, canonical_text
from raftsched.inputs.default_retry import apply_default
from raftsched.inputs.occurrence_settings import set_occurrences
from raftsched.inputs.setting_table import set_from_table
from raftsched.internal.v1 import command_pb2
from raftsched.model import content_types, levels, limits
from raftsched.model.errors import InvalidField
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.job_settings import SETTINGS, JobKind
from raftsched.v1 import job_pb2

DEFAULT_NAMESPACE = "default"
DEFAULT_QUEUE = "default"
DEFAULT_TIME_ZONE = "UTC"

# The fields of Job that the template covers. Of a job's dependencies, only the rule is in the profile, so jobs with
# different upstreams can share one.
_SHARED = {one.name.partition(".")[0] for one in SETTINGS} - {"dependencies", "tenant", "concurrency_key", "key"}
_NAME_OF = {field: field.name for field in job_pb2.Job.DESCRIPTOR.fields if field.name in _SHARED}
_TENANT, _KEY = command_pb2.Profile.TENANT_FIELD_NUMBER, command_pb2.Profile.CONCURRENCY_KEY_FIELD_NUMBER
# Greater than any protobuf field number.
_END = 1 << 29


class CommonSettings(NamedTuple):
    """A job's unvalidated settings, without its tenant and concurrency key, as a hashable cache key.

    An application has few distinct values of this, however many tenants and keys it uses.
    """

    # The name and value of each field that is set. Messages are serialized, which makes them hashable and makes NaN
    # equal to itself.
    given: tuple[tuple[str, Any], ...]
    recurring: bool
    # A DependencyRule, or 0 for a job without upstreams.
    dependency_rule: int
    has_concurrency_key: bool
    has_job_key: bool

    @property
    def kind(self) -> JobKind:
        if self.recurring:
            return JobKind.RECURRING
        return JobKind.DEPENDENT if self.dependency_rule else JobKind.ONE_OFF


class JobSettings(NamedTuple):
    """All the unvalidated settings that go into a job's profile."""

    common: CommonSettings
    tenant: str
    concurrency_key: str


class ProfileTemplate(NamedTuple):
    """A serialized internal.v1.Profile, split at the two places where the tenant and the concurrency key go."""

    head: bytes
    middle: bytes
    tail: bytes
    # The same parts before `default_retry.py` has changed them. A request's fingerprint covers these, so that it
    # depends neither on the default nor on the level.
    hashed_middle: bytes
    hashed_tail: bytes
    is_shell: bool

    def filled(self, tenant: str, concurrency_key: str) -> tuple[bytes, bytes]:
        """Returns the complete serialized profile, and what stands for it in a fingerprint. Raises InvalidField."""
        head, middle, tail, hashed_middle, hashed_tail, _ = self
        head, key = head + _tenant_bytes(tenant), _key_bytes(concurrency_key)
        return b"".join((head, middle, key, tail)), b"".join((head, hashed_middle, key, hashed_tail))


def job_settings(job: job_pb2.Job, *, recurring: bool, dependency_rule: int = 0) -> JobSettings:
    """Extracts a job's settings without validating them. A non-zero `dependency_rule` overrides the job's own rule."""
    given = [
        (_NAME_OF[field], value.SerializeToString() if isinstance(value, Message) else value)
        for field, value in job.ListFields()
        if field in _NAME_OF
    ]
    if not dependency_rule and job.HasField("dependencies"):
        dependency_rule = job.dependencies.rule or job_pb2.DEPENDENCY_RULE_ALL_SUCCESS
    key = job.concurrency_key
    return JobSettings(
        CommonSettings(tuple(given), recurring, dependency_rule, bool(key), bool(job.key)), job.tenant, key
    )


def profile_bytes(settings: JobSettings, level: int = levels.HIGHEST, is_frequent: bool = False) -> bytes:
    """Validates settings, and returns the serialized internal.v1.Profile. Raises InvalidField, relative to the job."""
    return profile_template(settings.common, level, is_frequent).filled(settings.tenant, settings.concurrency_key)[0]


@lru_cache(maxsize=16_384)
def profile_template(settings: CommonSettings, level: int, is_frequent: bool) -> ProfileTemplate:
    """Validates the common settings, and returns their profile template. Raises InvalidField, relative to the job.

    The cluster's `level` and `is_frequent` select the default retry policy; see `default_retry.py`.
    """
    job, kind = job_pb2.Job(), settings.kind
    for name, value in settings.given:
        if isinstance(value, bytes):
            getattr(job, name).MergeFromString(value)
        else:
            setattr(job, name, value)
    namespace = job.namespace or DEFAULT_NAMESPACE
    queue = job.queue or DEFAULT_QUEUE
    content_type = job.content_type or content_types.UNKNOWN
    validate.check_namespace(namespace)
    validate.check_handler(job.handler)
    validate.check_queue(queue)
    validate.check_content_type(content_type)
    profile = command_pb2.Profile(
        namespace=namespace,
        handler=job.handler,
        queue=queue,
        content_type=content_type,
        dependency_rule=settings.dependency_rule,
        has_key=settings.has_job_key,
    )
    set_from_table(profile, {name: getattr(job, name) for name, _ in settings.given}, kind)
    _set_jitter_mode(profile, job.jitter_mode)
    set_occurrences(profile, job, kind)
    if settings.has_concurrency_key:
        _set_concurrency_limit(profile, job.concurrency_limit)
        profile.concurrency_rate = validate.rate(job.concurrency_rate_per_s, "concurrency_rate_per_s")
    elif job.concurrency_limit:
        raise InvalidField("needs a concurrency_key", field="concurrency_limit")
    elif job.concurrency_rate_per_s:
        raise InvalidField("needs a concurrency_key", field="concurrency_rate_per_s")
    _set_retry(profile, job.retry)
    profile.fifo, profile.at_most_once = job.fifo, job.at_most_once
    if profile.at_most_once_grace_ms and not job.at_most_once:
        raise InvalidField("needs at_most_once; set both, or neither", field="at_most_once_grace")
    if job.HasField("retention"):
        _set_retention(profile, job.retention)
    head, hashed_middle, hashed_tail = (canonical_between(profile, *at) for at in pairwise((0, _TENANT, _KEY, _END)))
    if level >= levels.LONG_RETRIES:
        apply_default(profile, job, is_frequent=is_frequent)
    middle, tail = canonical_between(profile, _TENANT, _KEY), canonical_between(profile, _KEY, _END)
    return ProfileTemplate(head, middle, tail, hashed_middle, hashed_tail, job.handler == SHELL_HANDLER)


@lru_cache(maxsize=16_384)
def _tenant_bytes(tenant: str) -> bytes:
    validate.check_text(tenant, limits.TENANT_MAX_LENGTH, "tenant")
    return canonical_text(_TENANT, tenant)


@lru_cache(maxsize=1_024)
def _key_bytes(concurrency_key: str) -> bytes:
    validate.check_text(concurrency_key, limits.CONCURRENCY_KEY_MAX_LENGTH, "concurrency_key")
    return canonical_text(_KEY, concurrency_key)


def _set_jitter_mode(profile: command_pb2.Profile, mode: int) -> None:
    if mode not in job_pb2.JitterMode.values():
        raise InvalidField(f"{mode} is not a mode; AFTER and AROUND are allowed", field="jitter_mode")
    profile.jitter_around = mode == job_pb2.JITTER_MODE_AROUND
    if profile.jitter_around and not profile.jitter_ms:
        raise InvalidField("AROUND needs a jitter; give a jitter, or leave the mode unset", field="jitter_mode")


def _set_concurrency_limit(profile: command_pb2.Profile, limit: int) -> None:
    if limit > limits.CONCURRENCY_MAX:
        raise InvalidField(f"{limit} is not between 1 and {limits.CONCURRENCY_MAX:,}", field="concurrency_limit")
    profile.concurrency_limit = limit or 1


def _set_retention(profile: command_pb2.Profile, retention: job_pb2.Retention) -> None:
    if retention.HasField("max_age"):
        profile.retention_age_ms = validate.duration_ms(
            retention.max_age,
            "retention.max_age",
            low_ms=limits.RETENTION_AGE_MIN_MS,
            high_ms=limits.RETENTION_AGE_MAX_MS,
        )
    limit = limits.RETENTION_EXECUTIONS_MAX
    if retention.max_executions > limit:
        raise InvalidField(
            f"{retention.max_executions} is not between 1 and {limit:,}", field="retention.max_executions"
        )
    profile.retention_executions = retention.max_executions


def _set_retry(profile: command_pb2.Profile, retry: job_pb2.RetryPolicy) -> None:
    if retry.max_attempts > limits.MAX_ATTEMPTS_MAX:
        raise InvalidField(
            f"{retry.max_attempts} is not between 1 and {limits.MAX_ATTEMPTS_MAX:,}", field="retry.max_attempts"
        )
    initial_ms, max_ms = limits.INITIAL_BACKOFF_DEFAULT_MS, limits.MAX_BACKOFF_DEFAULT_MS
    if retry.HasField("initial_backoff"):
        initial_ms = _backoff_ms(retry.initial_backoff, "retry.initial_backoff")
        # Raise the default maximum if necessary, so that it does not cap an explicit initial backoff.
        max_ms = max(initial_ms, max_ms)
    if retry.HasField("max_backoff"):
        max_ms = _backoff_ms(retry.max_backoff, "retry.max_backoff")
        if max_ms < initial_ms:
            raise InvalidField(
                f"{validate.duration_text(max_ms)} is less than the initial backoff of "
                f"{validate.duration_text(initial_ms)}",
                field="retry.max_backoff",
            )
    multiplier = retry.multiplier or limits.MULTIPLIER_DEFAULT
    # The negated comparison also rejects NaN.
    if not 1.0 <= multiplier <= limits.MULTIPLIER_MAX:
        raise InvalidField(f"{multiplier} is not between 1 and {limits.MULTIPLIER_MAX:.0f}", field="retry.multiplier")
    if not 0.0 <= retry.jitter <= 1.0:
        raise InvalidField(f"{retry.jitter} is not between 0 and 1", field="retry.jitter")
    profile.max_attempts = retry.max_attempts or limits.MAX_ATTEMPTS_DEFAULT
    profile.initial_backoff_ms = initial_ms
    profile.max_backoff_ms = max_ms
    profile.multiplier = multiplier
    # Normalize -0.0, which would serialize differently from 0.0 and so make a different profile.
    profile.backoff_jitter = abs(retry.jitter)
    if retry.backoff not in job_pb2.Backoff.values():
        raise InvalidField(
            f"{retry.backoff} is not a backoff; EXPONENTIAL, FIXED and LINEAR are allowed", field="retry.backoff"
        )
    if retry.backoff in (job_pb2.BACKOFF_FIXED, job_pb2.BACKOFF_LINEAR) and multiplier != limits.MULTIPLIER_DEFAULT:
        # Fixed and linear backoff use no multiplier, but the default value is not refused: the jobs in responses always
        # contain it, and a caller may send such a job back.
        raise InvalidField("applies only to EXPONENTIAL; leave it unset", field="retry.multiplier")
    # Store the default, EXPONENTIAL, as 0, so that stating it and omitting it give the same profile.
    profile.backoff = 0 if retry.backoff == job_pb2.BACKOFF_EXPONENTIAL else retry.backoff
    if retry.HasField("max_elapsed"):
        profile.max_elapsed_ms = validate.duration_ms(
            retry.max_elapsed, "retry.max_elapsed", low_ms=1, high_ms=limits.MAX_ELAPSED_MAX_MS
        )
    _set_non_retryable(profile, retry.non_retryable_errors)


def _set_non_retryable(profile: command_pb2.Profile, names: Sequence[str]) -> None:
    field = "retry.non_retryable_errors"
    if len(names) > limits.NON_RETRYABLE_MAX_COUNT:
        raise InvalidField(
            f"{len(names)} are too many; at most {limits.NON_RETRYABLE_MAX_COUNT} are allowed", field=field
        )
    for number, name in enumerate(names):
        if not name:
            raise InvalidField(
                f"empty; 1–{limits.ERROR_CLASS_MAX_LENGTH} characters are allowed", field=f"{field}[{number}]"
            )
        validate.check_text(name, limits.ERROR_CLASS_MAX_LENGTH, f"{field}[{number}]")
        if any(map(str.isspace, name)):
            raise InvalidField(
                "a class name has no blanks; write it like ValueError or shop.CardDeclined",
                field=f"{field}[{number}]",
            )
    # Sort and deduplicate, so that equal sets of errors give the same profile.
    profile.non_retryable_errors.extend(sorted(set(names)))


def _backoff_ms(backoff: Duration, field: str) -> int:
    return validate.duration_ms(backoff, field, low_ms=0, high_ms=limits.BACKOFF_MAX_MS)
