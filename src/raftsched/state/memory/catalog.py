"""Interns the settings, schedules and names that many jobs share, and caches them in decoded form.

To *intern* a value is to store it once and refer to it by a 4-byte id. A *profile* is the interned set of a job's
settings, such as its handler, queue, priority and retry policy. state/commands/sweep.py removes the interned rows that
nothing refers to any more.
"""

import struct
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, fields
from functools import cache, lru_cache
from itertools import filterfalse
from operator import attrgetter
from typing import Any

import numpy as np
from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ImpossibleState, InvalidField
from raftsched.model.jitter import job_jitter_ms
from raftsched.model.limits import OVERLAP_QUEUE_DEFAULT
from raftsched.model.sums import sums
from raftsched.state.memory.profile_columns import PROFILE_COLUMNS, ProfileColumns, Traits
from raftsched.state.memory.sweep_marks import SweepMarks
from raftsched.store import arrays, keys, rows
from raftsched.store.arrays import Ints, Records
from raftsched.store.environment import Reader, level_of
from raftsched.store.id_cache import IdCache
from raftsched.store.meta import meta_keys, meta_rows, sweep_rows
from raftsched.store.queues import lane_keys
from raftsched.store.records.feed_rows import Source
from raftsched.store.writer import Writer
from raftsched.v1 import job_pb2, worker_pb2

# The most decoded schedules or names in each cache. A cache that grows beyond this is cleared.
CACHE_ENTRIES = 50_000
# The same bound for profiles, about 70 MB. An execution's profile is needed when it fires, is leased and ends.
CACHED_PROFILES = 120_000
# The most profiles, and the most schedules, that can ever be created. Their ids have four bytes and are never reused,
# and the same goes for names. A new profile or a new limit adds at most one name of each kind. The bound is lower than
# 2 ** 32 to leave ids for the names in limits, and for the command that crosses it.
MOST_INTERNED = (1 << 32) - (1 << 24)
# The overlap policies that need to know every unfinished execution of a job.
_TRACKING = (job_pb2.OVERLAP_POLICY_QUEUE, job_pb2.OVERLAP_POLICY_REPLACE)
# The fields of a profile that are sent to workers. A lease carries them as a JobKind message (worker.proto).
_IN_KIND = ("namespace", "handler", "queue", "content_type", "tenant", "run_timeout_ms", "max_attempts")
_kind_values = attrgetter(*_IN_KIND)
# A *source* is the namespace, queue and handler under which events are recorded. Equal sources share one object, which
# makes comparing the sources of a batch fast.
_source = lru_cache(maxsize=1_024)(Source)


_trait_values = attrgetter(*(field.name for field in fields(Traits)))


@dataclass(slots=True)
class Profile:
    """An interned profile, decoded for the state machine. Its names are interned ids.

    Treat it as immutable. The class is not frozen only because frozen dataclasses are slow to construct.
    """

    id: int
    # The stored row, from which `message` is decoded on demand.
    row: bytes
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
    pause_after_failures: int
    # Whether the jobs have upstreams.
    depends: bool
    skips_overlap: bool
    fires_latest_only: bool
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
    # An opaque value that is equal for profiles whose jobs fire by the same rules.
    firing: str
    # The serialized message without tenant and concurrency key, which many profiles have in common.
    common: bytes
    _message: command_pb2.Profile | None = None

    @property
    def message(self) -> command_pb2.Profile:
        if self._message is None:
            self._message = command_pb2.Profile.FromString(self.row[rows.PROFILE.size :])
        return self._message

    @property
    def has_concurrency_key(self) -> bool:
        return self.concurrency_key != 0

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


@dataclass(slots=True)
class Schedule:
    """An interned schedule. It is a cron schedule if `every_ms` is 0, and an interval otherwise."""

    id: int
    message: command_pb2.Schedule
    every_ms: int
    # An interval has no tick at or after this time. 0 means that it has no end.
    end_ms: int


@lru_cache(maxsize=1_024)
def _firing(*settings: int) -> str:
    return repr(settings)


def decode_profile(profile_id: int, value: bytes, *, by_namespace: bool = False) -> Profile:
    """Decodes a row of the table `profiles`. Raises ImpossibleState if it cannot be read.

    With `by_namespace`, the key of the profile's lane includes its namespace.
    """
    namespace, queue, tenant, handler, concurrency_key = rows.PROFILE.unpack_from(value)
    try:
        message = command_pb2.Profile.FromString(value[rows.PROFILE.size :])
    except DecodeError as error:
        raise ImpossibleState(f"profile {profile_id} cannot be read") from error
    limit = message.concurrency_limit if concurrency_key else namespace if by_namespace else 0
    lane = lane_keys.lane(queue, message.priority, tenant, handler, concurrency_key, limit)
    message.tenant = message.concurrency_key = ""
    rules = _derive_settings(message.SerializeToString())
    return Profile(profile_id, value, namespace, queue, tenant, handler, concurrency_key, lane, *rules)


@lru_cache(maxsize=2_048)
def _derive_settings(serialized: bytes) -> tuple[Any, ...]:
    """Returns the fields of a Profile from `source` on. Cached, since many profiles differ only in tenant and key."""
    message = command_pb2.Profile.FromString(serialized)
    overlap, limit = message.overlap, message.overlap_limit
    tracks_unfinished = overlap in _TRACKING or (overlap == job_pb2.OVERLAP_POLICY_ALLOW and limit > 0)
    fires_in_batches = not tracks_unfinished and not message.start_deadline_ms and not message.max_runs
    catching_up = message.catch_up, message.catch_up_window_ms, message.catch_up_interval_ms
    rules = {
        "source": _source(message.namespace, message.queue, message.handler),
        "jitter_ms": message.jitter_ms,
        "early_ms": message.jitter_ms if message.jitter_around else 0,
        "run_timeout_ms": message.run_timeout_ms,
        "max_elapsed_ms": message.max_elapsed_ms,
        "pause_after_failures": message.pause_after_failures,
        "depends": message.dependency_rule != 0,
        "skips_overlap": overlap == job_pb2.OVERLAP_POLICY_SKIP,
        "fires_latest_only": message.catch_up == job_pb2.CATCH_UP_POLICY_LATEST and not message.catch_up_window_ms,
        "overlap": overlap,
        "overlap_limit": limit or (OVERLAP_QUEUE_DEFAULT if overlap == job_pb2.OVERLAP_POLICY_QUEUE else 0),
        "tracks_unfinished": tracks_unfinished,
        "start_deadline_ms": message.start_deadline_ms,
        "fires_in_batches": fires_in_batches,
        "firing": _firing(fires_in_batches, overlap, message.jitter_ms, message.jitter_around, *catching_up),
        "common": serialized,
    }
    return tuple(rules[field.name] for field in fields(Profile) if field.name in rules)


def read_namespace(reader: Reader, name: tuple[int, int]) -> str:
    """Returns the namespace for a (kind, id) from `lane_keys.namespace_name`, or "" if that name is not stored."""
    text = reader.get(reader.tables.interned, keys.interned_text(*name)) or b""
    return text.decode().partition("\0")[0]


class Catalog:
    """Interns profiles, schedules and names, and caches them.

    Commands use it on the core thread. Other threads may call `cached_profile`, which is how they see profiles that are
    applied but not yet committed.

    Invariants:

    * An id is never reused, and an interned profile or name never changes, so a cached value is never stale.
    * A profile that was interned since the last commit stays in `_profiles`.
    * While a sweep is in progress, every id that interning returns is marked, so the sweep keeps it.
    """

    def __init__(self, writer: Writer, state: meta_rows.StateRow) -> None:
        self._writer = writer
        self._tables = writer.tables
        # The machine's state row, which has the newest ids of profiles, schedules, namespaces, queues and tenants.
        self._state = state
        # The ids that the sweep in progress has found in use, and so will not remove.
        self.marks = SweepMarks(writer)
        # The shortest retention age that any profile has set (0: none), and whether any profile limits the number of
        # kept executions. Retention uses them to skip work.
        value = writer.get(writer.tables.meta, meta_keys.META_RETENTION)
        self.least_age_ms, self.counts_executions = rows.RETENTION.unpack(value) if value is not None else (0, 0)
        value = writer.get(writer.tables.meta, meta_keys.META_LANES_BY_NAMESPACE)
        # Whether each namespace has separate lanes, which begins when the first worker that is restricted to one
        # namespace connects; and whether executions are still being moved there from the older lanes that namespaces
        # shared.
        self.by_namespace, self.moves_lanes = value is not None, value == meta_keys.MOVING
        # Caches `namespace_of`, by the (kind, id) of the interned name.
        self._lane_namespaces: dict[tuple[int, int], str] = {}
        self._forget_profiles()
        # The decoded schedules, by the 4-byte ids that rows hold.
        self._schedules: dict[bytes, Schedule] = {}
        self._queue_names: dict[int, str] = {}
        self._handler_names: dict[int, str] = {}
        # By queue: the one lane that all its jobs have had, b"" if they have had several, or None if it has had no job.
        # It caches the rows `meta_keys.meta_sole_lane`.
        self._sole_lanes: dict[int, bytes | None] = {}

    def _forget_profiles(self) -> None:
        # The decoded profiles and their traits, by profile id. Invariant: both have the same keys.
        self._profiles: dict[int, Profile] = {}
        self._traits: dict[int, Traits] = {}
        # Two caches that make equal traits one object: by (Profile.common, queue, handler), and by the traits' values.
        self._traits_by_common: dict[tuple[bytes, int, int], Traits] = {}
        self._equal_traits: Callable[..., Traits] = cache(Traits)
        # Caches `kinds`, by (Profile.common, tenant).
        self._kinds: dict[tuple[bytes, int], bytes] = {}
        # The latest argument and result of `traits`. Several rules of one command ask about the same batch.
        self._latest: tuple[Mapping[int, int], Mapping[Traits, int]] = {}, {}
        # The columns by profile id, and the traits to which they refer by position.
        self._columns = IdCache(PROFILE_COLUMNS, 1 << 16)
        self._numbered_traits: list[Traits] = []
        self._traits_numbers: dict[Traits, int] = {}
        # The latest argument and result of `columns`.
        self._latest_columns: tuple[bytes, ProfileColumns] | None = None

    def trim(self) -> None:
        """Clears the caches that are too large.

        Call it only after a commit. Until then, other threads can find a new profile only in the cache, not in the
        store.
        """
        if len(self._profiles) > CACHED_PROFILES:
            self._forget_profiles()
        if len(self._schedules) > CACHE_ENTRIES:
            self._schedules = {}
        if len(self._handler_names) > CACHE_ENTRIES:
            self._handler_names = {}
        if len(self._lane_namespaces) > CACHE_ENTRIES:
            self._lane_namespaces = {}

    def cached_profile(self, profile_id: int) -> Profile | None:
        return self._profiles.get(profile_id)

    def has_profile(self, key: bytes) -> bool:
        return int.from_bytes(key) in self._profiles or self._writer.get(self._tables.profiles, key) is not None

    def profile(self, key: bytes) -> Profile:
        """Returns the profile with this 4-byte id. Raises ImpossibleState if there is none."""
        return self._profiles.get(number := int.from_bytes(key)) or self.by_id((number,))[0]

    def profiles(self, profile_keys: Collection[bytes]) -> list[Profile]:
        """Like `profile`, for many keys."""
        return self.by_id(struct.unpack(f">{len(profile_keys)}I", b"".join(profile_keys)))

    def by_id(self, profile_ids: Collection[int]) -> list[Profile]:
        try:
            return list(map(self._profiles.__getitem__, profile_ids))
        except KeyError:
            self._load([*filterfalse(self._profiles.__contains__, dict.fromkeys(profile_ids))])
            return list(map(self._profiles.__getitem__, profile_ids))

    def _load(self, profile_ids: Sequence[int]) -> None:
        found = self._writer.get_all(self._tables.profiles, [*map(keys.pack_small_id, profile_ids)])
        for number, value in zip(profile_ids, found, strict=True):
            profile = self._profiles[number] = decode_profile(number, value, by_namespace=self.by_namespace)
            alike = profile.common, profile.queue, profile.handler
            if (traits := self._traits_by_common.get(alike)) is None:
                traits = self._traits_by_common[alike] = self._equal_traits(*_trait_values(profile))
            self._traits[number] = traits

    def columns(self, profile_ids: Ints) -> ProfileColumns:
        """Returns the settings of these profiles as arrays. Asking again about the same batch is cheap."""
        asked = profile_ids.tobytes()
        if self._latest_columns is None or self._latest_columns[0] != asked:
            records, is_cached = self._columns.get(profile_ids)
            if not arrays.all_true(is_cached):
                missing = arrays.distinct(profile_ids[~is_cached])
                loaded = self._load_columns(missing.tolist())
                self._columns.put(missing, loaded)
                records[~is_cached] = loaded[missing.searchsorted(profile_ids[~is_cached])]
            self._latest_columns = asked, ProfileColumns(records, self._numbered_traits)
        return self._latest_columns[1]

    def _load_columns(self, profile_ids: Sequence[int]) -> Records:
        found = []
        for one, traits in zip(self.by_id(profile_ids), self.traits_of(profile_ids), strict=True):
            if traits not in self._traits_numbers:
                self._traits_numbers[traits] = len(self._numbered_traits)
                self._numbered_traits.append(traits)
            lane = one.queue, one.message.priority, one.tenant, one.handler
            key = one.concurrency_key, one.message.concurrency_limit
            found.append((self._traits_numbers[traits], one.namespace, *lane, *key))
        return np.array(found, PROFILE_COLUMNS)

    def kinds(self, profile_ids: Collection[int]) -> dict[int, bytes]:
        """Returns each profile's settings for workers, by profile id.

        Each is a serialized LeaseBatch message that contains only one JobKind, so that a lease's message can be built
        by concatenation.
        """
        found = {}
        for profile in self.by_id(profile_ids):
            if (kind := self._kinds.get(alike := (profile.common, profile.tenant))) is None:
                message = command_pb2.Profile.FromString(profile.row[rows.PROFILE.size :])
                batch = worker_pb2.LeaseBatch(kinds=[dict(zip(_IN_KIND, _kind_values(message), strict=True))])
                kind = self._kinds[alike] = batch.SerializeToString()
            found[profile.id] = kind
        return found

    def traits(self, profile_counts: Mapping[int, int]) -> Mapping[Traits, int]:
        """Converts counts by profile id into counts by traits.

        The caller must not change the argument afterwards, because the result is cached by the argument's identity.
        """
        if profile_counts is not self._latest[0]:
            self._latest = profile_counts, sums(self.traits_of(profile_counts), profile_counts.values())
        return self._latest[1]

    def traits_of(self, profile_ids: Collection[int]) -> list[Traits]:
        try:
            return list(map(self._traits.__getitem__, profile_ids))
        except KeyError:
            self.by_id(profile_ids)
            return list(map(self._traits.__getitem__, profile_ids))

    def schedule(self, key: bytes) -> Schedule:
        """Returns the schedule with this 4-byte id. Raises ImpossibleState if there is none."""
        schedule = self.find_schedule(key)
        if schedule is None:
            raise ImpossibleState("a row refers to an unknown schedule")
        return schedule

    def find_schedule(self, key: bytes) -> Schedule | None:
        schedule = self._schedules.get(key)
        if schedule is None:
            value = self._writer.get(self._tables.schedules, key)
            if value is None:
                return None
            message = command_pb2.Schedule.FromString(value[rows.SCHEDULE.size :])
            schedule = Schedule(keys.unpack_small_id(key), message, message.every_ms, message.end_ms)
            self._schedules[key] = schedule
        return schedule

    def queue_name(self, queue: int) -> str:
        name = self._queue_names.get(queue)
        if name is None:
            value = self._writer.get(self._tables.interned, keys.interned_text(keys.QUEUE, queue))
            if value is None:
                raise ImpossibleState(f"queue {queue} has no name")
            name = self._queue_names[queue] = value.decode()
        return name

    def handler_name(self, handler: int) -> str:
        if handler not in self._handler_names:
            (name,) = self._writer.get_all(self._tables.interned, [keys.interned_text(keys.HANDLER, handler)])
            self._handler_names[handler] = name.decode()
        return self._handler_names[handler]

    def namespace_of(self, lane: bytes) -> str:
        """Returns the namespace of a lane, or "" for a lane from before lanes were split by namespace."""
        name = lane_keys.namespace_name(lane)
        if name not in self._lane_namespaces:
            self._lane_namespaces[name] = read_namespace(self._writer, name)
        return self._lane_namespaces[name]

    def split_lanes_by_namespace(self, *, moves_lanes: bool) -> None:
        """Gives each namespace separate lanes from now on.

        `moves_lanes` is True while old lanes may still have executions.
        """
        self._writer.put(self._tables.meta, meta_keys.META_LANES_BY_NAMESPACE, meta_keys.MOVING if moves_lanes else b"")
        self.by_namespace, self.moves_lanes = True, moves_lanes
        # The cached profiles are reloaded, not dropped: other threads rely on the cache for uncommitted profiles.
        self._load([*self._profiles])

    def find_queue(self, name: str) -> int | None:
        """Returns the interned id of a queue, or None if its name is not interned."""
        key = keys.interned(keys.QUEUE, name)
        if len(key) > keys.MAX_KEY_BYTES:
            return None
        value = self._writer.get(self._tables.interned, key)
        return keys.unpack_small_id(value) if value is not None else None

    def check_capacity(self, profiles: Sequence[bytes], schedules: Sequence[bytes] = ()) -> None:
        """Raises InvalidField if one of these serialized profiles or schedules is new, and the ids have run out."""
        for ids, field, given, count in (
            (self._tables.profile_ids, "profiles", profiles, self._state.profiles),
            (self._tables.schedule_ids, "schedules", schedules, self._state.schedules),
        ):
            if count < MOST_INTERNED:
                continue
            for number, serialized in enumerate(given):
                if self._writer.get(ids, keys.content(serialized)) is None:
                    problem = f"is new, and the limit of {count:,} distinct ones is reached: reuse an existing one"
                    raise InvalidField(problem, field=f"{field}[{number}]")

    def intern_profile(self, serialized: bytes) -> Profile:
        """Returns the profile for a serialized message, and interns it if it is new. The message must be valid."""
        return self.intern_profiles([serialized])[0]

    def intern_profiles(self, distinct: Sequence[bytes]) -> list[Profile]:
        """Like `intern_profile`, for many distinct messages."""
        contents = [*map(keys.content, distinct)]
        found = self._writer.get_each(self._tables.profile_ids, contents)
        intern, profile_keys = cache(self.intern), []
        for serialized, content, key in zip(distinct, contents, found, strict=True):
            if key is not None:
                self.keep_profile(key)
            profile_keys.append(key or self._add_profile(serialized, content, intern))
        return self.profiles(profile_keys)

    def _add_profile(self, serialized: bytes, content: bytes, intern: Callable[[int, str], int]) -> bytes:
        message = command_pb2.Profile.FromString(serialized)
        namespace = intern(keys.NAMESPACE, message.namespace)
        queue = intern(keys.QUEUE, message.queue)
        tenant = intern(keys.TENANT, message.tenant)
        handler = intern(keys.HANDLER, message.handler)
        concurrency_key = 0
        if message.concurrency_key:
            text = f"{message.namespace}\0{message.concurrency_key}"
            concurrency_key = intern(keys.CONCURRENCY_KEY, text)
        self._state.profiles += 1
        key = keys.pack_small_id(self._state.profiles)
        self.keep_profile(key)
        self._writer.put(self._tables.profile_ids, content, key)
        if message.retention_age_ms or message.retention_executions:
            self._note_retention(message)
        names = (namespace, queue, tenant, handler, concurrency_key)
        self._writer.put(self._tables.profiles, key, rows.PROFILE.pack(*names) + serialized)
        if (known := self._sole_lane(queue)) != b"":
            end = lane_keys.LANE_BYTES if level_of(self._writer) >= levels.LEVEL_3 else lane_keys.TENANT_QUEUE_BYTES
            if known != (lane := self.profile(key).lane[lane_keys.QUEUE_BYTES : end]):
                self._sole_lanes[queue] = b"" if known else lane
                self._writer.put(self._tables.meta, meta_keys.meta_sole_lane(queue), self._sole_lanes[queue] or b"")
        return key

    def _note_retention(self, message: command_pb2.Profile) -> None:
        if message.retention_age_ms:
            self.least_age_ms = min(self.least_age_ms or message.retention_age_ms, message.retention_age_ms)
        self.counts_executions |= message.retention_executions > 0
        row = rows.RETENTION.pack(self.least_age_ms, self.counts_executions)
        self._writer.put(self._tables.meta, meta_keys.META_RETENTION, row)

    def intern_schedule(self, serialized: bytes) -> tuple[Schedule, bool]:
        """Returns the schedule for a valid serialized message, and whether this call has interned it."""
        content = keys.content(serialized)
        known = self._writer.get(self._tables.schedule_ids, content)
        if known is not None:
            self.marks.keep(sweep_rows.SCHEDULE, [keys.unpack_small_id(known)])
            return self.schedule(known), False
        self._state.schedules += 1
        self.marks.keep(sweep_rows.SCHEDULE, [self._state.schedules])
        key = keys.pack_small_id(self._state.schedules)
        self._writer.put(self._tables.schedule_ids, content, key)
        self._writer.put(self._tables.schedules, key, rows.SCHEDULE.pack(0) + serialized)
        return self.schedule(key), True

    def is_shared(self, queue: int) -> bool:
        """Whether a queue may have had jobs of more than one lane.

        The result only affects how far ahead of the workers the fire loop fires.
        """
        lane = self._sole_lane(queue)
        if lane and lane_keys.QUEUE_BYTES + len(lane) < lane_keys.LANE_BYTES:
            # A row from before level 3 has only the lane's priority and tenant, so the queue's jobs may differ in
            # handler or concurrency key. Assume that they do if the whole cluster has had a second handler, or any
            # concurrency key.
            handlers, concurrency_keys = (
                int.from_bytes(self._writer.get(self._tables.meta, meta_keys.meta_interned(kind)) or b"")
                for kind in (keys.HANDLER, keys.CONCURRENCY_KEY)
            )
            return handlers > 1 or concurrency_keys > 0
        return lane == b""

    def _sole_lane(self, queue: int) -> bytes | None:
        if queue not in self._sole_lanes:
            self._sole_lanes[queue] = self._writer.get(self._tables.meta, meta_keys.meta_sole_lane(queue))
        return self._sole_lanes[queue]

    def intern(self, kind: int, text: str) -> int:
        """Returns the id of a namespace, queue, tenant, handler or concurrency key, and interns it if it is new.

        Ids start at 1.
        """
        key = keys.interned(kind, text)
        known = self._writer.get(self._tables.interned, key)
        if known is not None:
            number = keys.unpack_small_id(known)
        else:
            number = self._next(kind)
            self._writer.put(self._tables.interned, key, keys.pack_small_id(number))
            self._writer.put(self._tables.interned, keys.interned_text(kind, number), text.encode())
        self.marks.keep(kind, (number,))
        return number

    def keep_profile(self, key: bytes) -> None:
        """Marks a profile as in use for the sweep in progress, if there is one.

        Call it when a row starts to refer to it.
        """
        if self.marks.position is not None:
            self.marks.keep(sweep_rows.PROFILE, [keys.unpack_small_id(key)])

    def remove_profile(self, key: bytes, value: bytes) -> None:
        self._writer.delete(self._tables.profiles, key)
        self._writer.delete(self._tables.profile_ids, keys.content(value[rows.PROFILE.size :]))
        self._profiles.pop(number := keys.unpack_small_id(key), None)
        self._traits.pop(number, None)
        self._traits_by_common.clear()
        self._kinds.clear()

    def remove_schedule(self, key: bytes, value: bytes) -> None:
        self._writer.delete(self._tables.schedules, key)
        self._writer.delete(self._tables.schedule_ids, keys.content(value[rows.SCHEDULE.size :]))
        self._schedules.pop(key, None)

    def remove_name(self, kind: int, number: int, text: str) -> None:
        self._writer.delete(self._tables.interned, keys.interned(kind, text))
        self._writer.delete(self._tables.interned, keys.interned_text(kind, number))
        if kind == keys.QUEUE:
            self._writer.delete(self._tables.meta, meta_keys.meta_sole_lane(number))
            self._queue_names.pop(number, None)
            self._sole_lanes.pop(number, None)
        elif kind == keys.HANDLER:
            self._handler_names.pop(number, None)

    def _next(self, kind: int) -> int:
        counter = {keys.NAMESPACE: "namespaces", keys.QUEUE: "queues", keys.TENANT: "tenants"}.get(kind)
        if counter is not None:
            number: int = getattr(self._state, counter) + 1
            setattr(self._state, counter, number)
            return number
        key = meta_keys.meta_interned(kind)
        value = self._writer.get(self._tables.meta, key)
        number = (keys.unpack_small_id(value) if value is not None else 0) + 1
        self._writer.put(self._tables.meta, key, keys.pack_small_id(number))
        return number
