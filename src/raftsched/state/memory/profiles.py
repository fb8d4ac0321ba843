"""One profile in decoded form, for the rules that handle a single job or execution."""

from dataclasses import dataclass, fields
from functools import lru_cache
from operator import attrgetter, itemgetter
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState
from raftsched.model.jitter import job_jitter_ms
from raftsched.model.limits import AT_MOST_ONCE_GRACE_DEFAULT_MS, OVERLAP_QUEUE_DEFAULT
from raftsched.store import keys, rows
from raftsched.store.environment import Reader
from raftsched.store.jobs import profile_rows
from raftsched.store.queues import lane_keys
from raftsched.store.records.feed_rows import Source
from raftsched.v1 import job_pb2

# The overlap policies that need to know every unfinished execution of a job.
_TRACKING = (job_pb2.OVERLAP_POLICY_QUEUE, job_pb2.OVERLAP_POLICY_REPLACE)
# A *source* is the namespace, queue and handler under which events are recorded. Equal sources share one object, which
# makes comparing the sources of a batch fast.
_source = lru_cache(maxsize=1_024)(Source)
_RETRY_SETTINGS = attrgetter(
    "max_attempts", "initial_backoff_ms", "max_backoff_ms", "multiplier", "backoff_jitter", "backoff", "max_elapsed_ms"
)


@dataclass(slots=True)
class Profile:
    """An interned profile, decoded for the state machine. Its names are interned ids.

    Treat it as immutable. The class is not frozen only because frozen dataclasses are slow to construct.
    """

    id: int
    # The stored message, from which `message` is decoded on demand.
    serialized: bytes
    namespace: int
    queue: int
    tenant: int
    handler: int
    # 0 if the jobs have no concurrency key.
    concurrency_key: int
    # The key of the lane (the subqueue of the ready queue) in which executions with this profile wait.
    lane: bytes
    # `_derive_settings` computes this field and those after it. `source` has the names of the namespace, queue and
    # handler, for the events that clients can follow (feed.py).
    source: Source
    jitter_ms: int
    # How long before its tick an occurrence can be due at most. It is 0 unless the jitter is centred on the tick.
    early_ms: int
    run_timeout_ms: int
    max_elapsed_ms: int
    # The grace time of jobs that start at most once, and 0 for other jobs.
    at_most_once_grace_ms: int
    pause_after_failures: int
    retention_age_ms: int
    retention_executions: int
    # Whether the jobs have upstreams.
    depends: bool
    # Whether the jobs have job keys.
    has_key: bool
    skips_overlap: bool
    fires_latest_only: bool
    # Whether the catch-up policy runs more missed ticks than the latest.
    runs_missed_ticks: bool
    catch_up_interval_ms: int
    # A value of raftsched.v1.OverlapPolicy, and the most occurrences that may be queued or unfinished (0: any number).
    overlap: int
    overlap_limit: int
    # Whether the jobs' unfinished executions are listed in the table `unfinished`.
    tracks_unfinished: bool
    # 0 if the jobs have no start deadline.
    start_deadline_ms: int
    # Whether the Fire command may fire the jobs in batches, because they have no start deadline, no `max_runs`, and no
    # overlap policy that lists their unfinished executions.
    fires_in_batches: bool
    priority: int
    # 0 if and only if the jobs have no concurrency key.
    concurrency_limit: int
    # The concurrency key's leases per 1,000 s; 0 means unlimited.
    concurrency_rate: int
    # Whether the executions wait in FIFO lanes (state/scheduler/shares/fifo.py).
    fifo: bool
    _message: command_pb2.Profile | None = None

    @property
    def message(self) -> command_pb2.Profile:
        if self._message is None:
            self._message = command_pb2.Profile.FromString(self.serialized)
        return self._message

    @property
    def has_concurrency_key(self) -> bool:
        return self.concurrency_limit != 0

    def places(self, job_row: bytes) -> int:
        """Returns how many runs of a job with this profile may be in progress at once; 0 for any number.

        A one-off has no overlap policy, unless it has upstreams.
        """
        if job_row[rows.JOB_SCHEDULE] == rows.NO_SCHEDULE and not self.depends:
            return 0
        return 1 if self.skips_overlap or self.overlap in _TRACKING else self.overlap_limit

    def jitter_of(self, job: int) -> int:
        """Returns the job's fixed jitter offset from its ticks, in milliseconds.

        A negative offset is before the tick.
        """
        return job_jitter_ms(job, self.jitter_ms, self.early_ms) if self.jitter_ms else 0

    def due_ms(self, job: int, scheduled_for_ms: int) -> int:
        """Returns the due time of the job's occurrence: its scheduled time plus the job's jitter offset."""
        return max(0, scheduled_for_ms + self.jitter_of(job)) if self.jitter_ms else scheduled_for_ms

    def early_by(self, job: int) -> int:
        """Returns how many milliseconds before their ticks the job's occurrences are due; 0 if they are not early."""
        return max(0, -self.jitter_of(job)) if self.early_ms else 0


_FIELD_NAMES = [field.name for field in fields(Profile)]
_DERIVED = itemgetter(*_FIELD_NAMES[_FIELD_NAMES.index("source") : _FIELD_NAMES.index("_message")])


def decode_profile(profile_id: int, stored: profile_rows.StoredProfile, *, by_namespace: bool = False) -> Profile:
    """Raises ImpossibleState if the settings cannot be read.

    With `by_namespace`, the key of the profile's lane includes its namespace.
    """
    settings_row, tenant, concurrency_key, serialized = stored
    namespace, queue, handler = profile_rows.SETTINGS.unpack_from(settings_row)
    try:
        rules = _derive_settings(settings_row[profile_rows.SETTINGS.size :])
    except DecodeError as error:
        raise ImpossibleState(f"profile {profile_id} cannot be read") from error
    profile = Profile(profile_id, serialized, namespace, queue, tenant, handler, concurrency_key, b"", *rules)
    limit = profile.concurrency_limit if concurrency_key else namespace if by_namespace else 0
    profile.lane = lane_keys.lane(queue, profile.priority, tenant, handler, concurrency_key, limit)
    return profile


def read_profile(reader: Reader, key: bytes, *, by_namespace: bool = False) -> Profile:
    """Returns the profile with this 4-byte id, on any thread. Raises StoreCorrupt if there is none."""
    return decode_profile(keys.unpack_small_id(key), profile_rows.read(reader, key), by_namespace=by_namespace)


def grace_ms(message: command_pb2.Profile) -> int:
    """Returns the grace time of jobs that start at most once, or 0 for other jobs."""
    return (message.at_most_once_grace_ms or AT_MOST_ONCE_GRACE_DEFAULT_MS) if message.at_most_once else 0


@lru_cache(maxsize=2_048)
def _derive_settings(serialized: bytes) -> tuple[Any, ...]:
    """Returns the fields of a Profile from `source` on. Cached, since many profiles differ only in tenant and key."""
    message = command_pb2.Profile.FromString(serialized)
    overlap, limit, jitter_ms = message.overlap, message.overlap_limit, message.jitter_ms
    start_deadline_ms, is_around = message.start_deadline_ms, message.jitter_around
    tracks_unfinished = overlap in _TRACKING or (overlap == job_pb2.OVERLAP_POLICY_ALLOW and limit > 0)
    fires_in_batches = not tracks_unfinished and not start_deadline_ms and not (message.max_runs or message.counts_runs)
    rules = {
        "source": _source(message.namespace, message.queue, message.handler),
        "jitter_ms": jitter_ms,
        "early_ms": jitter_ms if is_around else 0,
        "run_timeout_ms": message.run_timeout_ms,
        "max_elapsed_ms": message.max_elapsed_ms,
        "at_most_once_grace_ms": grace_ms(message),
        "pause_after_failures": message.pause_after_failures,
        "retention_age_ms": message.retention_age_ms,
        "retention_executions": message.retention_executions,
        "depends": message.dependency_rule != 0,
        "has_key": message.has_key,
        "skips_overlap": overlap == job_pb2.OVERLAP_POLICY_SKIP,
        "fires_latest_only": message.catch_up == job_pb2.CATCH_UP_POLICY_LATEST and not message.catch_up_window_ms,
        "runs_missed_ticks": message.catch_up == job_pb2.CATCH_UP_POLICY_ALL and message.catch_up_limit != 1,
        "catch_up_interval_ms": message.catch_up_interval_ms,
        "overlap": overlap,
        "overlap_limit": limit or (OVERLAP_QUEUE_DEFAULT if overlap == job_pb2.OVERLAP_POLICY_QUEUE else 0),
        "tracks_unfinished": tracks_unfinished,
        "start_deadline_ms": start_deadline_ms,
        "fires_in_batches": fires_in_batches,
        "priority": message.priority,
        "concurrency_limit": message.concurrency_limit,
        "concurrency_rate": message.concurrency_rate,
        "fifo": message.fifo,
    }
    derived: tuple[Any, ...] = _DERIVED(rules)
    return derived


def retry_policy(message: command_pb2.Profile) -> job_pb2.RetryPolicy:
    """Returns a profile's retry policy with all its parts. Equal policies share the result, so do not change it."""
    return _retry_policy(*_RETRY_SETTINGS(message), *message.non_retryable_errors)


@lru_cache(maxsize=1_024)
def _retry_policy(
    attempts: int,
    initial_ms: int,
    max_ms: int,
    multiplier: float,
    jitter: float,
    backoff: job_pb2.Backoff,
    elapsed_ms: int,
    *non_retryable: str,
) -> job_pb2.RetryPolicy:
    policy = job_pb2.RetryPolicy(
        max_attempts=attempts,
        multiplier=multiplier,
        jitter=jitter,
        backoff=backoff or job_pb2.BACKOFF_EXPONENTIAL,
        non_retryable_errors=non_retryable,
    )
    policy.initial_backoff.FromMilliseconds(initial_ms)
    policy.max_backoff.FromMilliseconds(max_ms)
    if elapsed_ms:
        policy.max_elapsed.FromMilliseconds(elapsed_ms)
    return policy
