"""The interned rows that many jobs share: profiles, schedules and names. state/commands/sweep.py removes them."""

import struct
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, fields
from functools import cache, lru_cache
from itertools import filterfalse
from operator import attrgetter
from typing import Any

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ImpossibleState, InvalidField
from raftsched.model.jitter import job_jitter_ms
from raftsched.model.limits import OVERLAP_QUEUE_DEFAULT
from raftsched.model.sums import sums
from raftsched.state.memory.sweep_marks import SweepMarks
from raftsched.store import keys, rows
from raftsched.store.environment import Reader, level_of
from raftsched.store.meta import meta_keys, meta_rows, sweep_rows
from raftsched.store.queues import lane_keys
from raftsched.store.records.feed_rows import Source
from raftsched.store.writer import Writer
from raftsched.v1 import job_pb2, worker_pb2

# Decoded schedules and names kept in memory; when there are more, all are forgotten and read anew.
CACHE_ENTRIES = 50_000
# The same for profiles, some 70 MB. An execution needs its profile at its firing, at its lease and at its end.
CACHED_PROFILES = 120_000
# The most profiles, and schedules, that there may ever be. Their ids have four bytes, as do the ids of the names that
# come with a profile or a limit. The remaining ids are for names of limits, and for the last command.
MOST_INTERNED = (1 << 32) - (1 << 24)
# Overlap policies that have to know every unfinished execution of a job.
_TRACKING = (job_pb2.OVERLAP_POLICY_QUEUE, job_pb2.OVERLAP_POLICY_REPLACE)
# The fields of a profile that a worker is told.
_IN_KIND = ("namespace", "handler", "queue", "content_type", "tenant", "run_timeout_ms", "max_attempts")
_kind_values = attrgetter(*_IN_KIND)
# Equal sources are one object, so a block's are compared at a glance.
_source = lru_cache(maxsize=1_024)(Source)


@dataclass(frozen=True, slots=True, eq=False)
class Traits:
    """The settings that rules ask about for a whole block.

    A catalog has one object for equal traits, so they hash by identity. Keep none beyond the command.
    """

    source: Source
    queue: int
    handler: int
    has_concurrency_key: bool
    jitter_ms: int
    run_timeout_ms: int
    max_elapsed_ms: int
    start_deadline_ms: int
    pause_after_failures: int
    depends: bool


_trait_values = attrgetter(*(field.name for field in fields(Traits)))


@dataclass(slots=True)
class Profile:
    """An interned profile, decoded for the state machine. It never changes, but a frozen class is slow to build."""

    id: int
    # Its row, from which `message` is decoded on demand.
    row: bytes
    namespace: int
    queue: int
    tenant: int
    handler: int
    # 0: none.
    concurrency_key: int
    # Prefix of its executions' ready ranges.
    lane: bytes
    # The other fields follow from `_derive_settings`. The source has the names that the change feed records.
    source: Source
    jitter_ms: int
    # How long before its tick an occurrence may be due at most; 0 unless the jitter lies around it.
    early_ms: int
    run_timeout_ms: int
    max_elapsed_ms: int
    pause_after_failures: int
    # Whether its jobs wait for others.
    depends: bool
    skips_overlap: bool
    fires_latest_only: bool
    # A value of raftsched.v1.OverlapPolicy, and how many may wait, or be unfinished (0: any number).
    overlap: int
    overlap_limit: int
    # Whether its jobs' unfinished executions stand in `unfinished`.
    tracks_unfinished: bool
    # 0: none.
    start_deadline_ms: int
    # Whether no policy asks for a look at each job that fires.
    fires_in_batches: bool
    # Equal for profiles whose jobs fire by the same rules.
    firing: str
    # The serialized message without tenant and concurrency key.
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
        """How long after its tick each occurrence of this job is due; less than 0: before it."""
        return job_jitter_ms(job, self.jitter_ms, self.early_ms) if self.jitter_ms else 0

    def due_ms(self, job: int, scheduled_for_ms: int) -> int:
        """When this job's occurrence of that time is due."""
        return max(0, scheduled_for_ms + self.jitter_of(job)) if self.jitter_ms else scheduled_for_ms

    def early_by(self, job: int) -> int:
        """How long before its tick each occurrence of this job is due; 0 when it is due then or later."""
        return max(0, -self.jitter_of(job)) if self.early_ms else 0


@dataclass(slots=True)
class Schedule:
    """An interned schedule: cron when `every_ms` is 0."""

    id: int
    message: command_pb2.Schedule
    every_ms: int
    # An interval has no tick at or after this time; 0: no end.
    end_ms: int


@lru_cache(maxsize=1_024)
def _firing(*settings: int) -> str:
    return repr(settings)


def decode_profile(profile_id: int, value: bytes, *, by_namespace: bool = False) -> Profile:
    """From a profiles row. Raises ImpossibleState when it cannot be read."""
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
    """The fields of a Profile from `source` on. Very many profiles differ only in tenant and concurrency key."""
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
    """The namespace in a `lane_keys.namespace_name`; empty if the reader knows no such name."""
    text = reader.get(reader.tables.interned, keys.interned_text(*name)) or b""
    return text.decode().partition("\0")[0]


class Catalog:
    """Interns on the core thread; `cached_profile` may be called from any."""

    def __init__(self, writer: Writer, state: meta_rows.StateRow) -> None:
        self._writer = writer
        self._tables = writer.tables
        self._state = state
        self.marks = SweepMarks(writer)
        # The least retention age of any profile (0: none), and whether any profile limits the number of executions.
        value = writer.get(writer.tables.meta, meta_keys.META_RETENTION)
        self.least_age_ms, self.counts_executions = rows.RETENTION.unpack(value) if value is not None else (0, 0)
        # Whether lanes tell namespaces apart, and whether older lanes may still hold executions.
        value = writer.get(writer.tables.meta, meta_keys.META_LANES_BY_NAMESPACE)
        self.by_namespace, self.moves_lanes = value is not None, value == meta_keys.MOVING
        self._lane_namespaces: dict[tuple[int, int], str] = {}
        self._forget_profiles()
        # By the 4-byte keys that rows hold.
        self._schedules: dict[bytes, Schedule] = {}
        self._queue_names: dict[int, str] = {}
        self._handler_names: dict[int, str] = {}
        # The rows meta_keys.meta_sole_lane that were read or written, by queue.
        self._sole_lanes: dict[int, bytes | None] = {}

    def _forget_profiles(self) -> None:
        # Both have the same ids.
        self._profiles: dict[int, Profile] = {}
        self._traits: dict[int, Traits] = {}
        # By Profile.common, queue and handler, and by their values.
        self._traits_by_common: dict[tuple[bytes, int, int], Traits] = {}
        self._equal_traits: Callable[..., Traits] = cache(Traits)
        # By Profile.common and tenant.
        self._kinds: dict[tuple[bytes, int], bytes] = {}
        # The latest tally with its traits, which several rules of one command ask for.
        self._latest: tuple[Mapping[int, int], Mapping[Traits, int]] = {}, {}

    def trim(self) -> None:
        """Bounds memory. Call when everything interned has been committed, so that other threads can find it."""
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
        """By the 4 bytes of its id. Raises ImpossibleState when there is none."""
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

    def kinds(self, profile_ids: Collection[int]) -> dict[int, bytes]:
        """For each profile, a serialized LeaseBatch that holds only its JobKind."""
        found = {}
        for profile in self.by_id(profile_ids):
            if (kind := self._kinds.get(alike := (profile.common, profile.tenant))) is None:
                message = command_pb2.Profile.FromString(profile.row[rows.PROFILE.size :])
                batch = worker_pb2.LeaseBatch(kinds=[dict(zip(_IN_KIND, _kind_values(message), strict=True))])
                kind = self._kinds[alike] = batch.SerializeToString()
            found[profile.id] = kind
        return found

    def traits(self, profile_counts: Mapping[int, int]) -> Mapping[Traits, int]:
        """Turns counts by profile id into counts by traits. The tally must not change afterwards."""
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
        """By the 4 bytes of its id. Raises ImpossibleState when there is none."""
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
        """Empty for a lane that does not tell."""
        name = lane_keys.namespace_name(lane)
        if name not in self._lane_namespaces:
            self._lane_namespaces[name] = read_namespace(self._writer, name)
        return self._lane_namespaces[name]

    def split_lanes_by_namespace(self, *, moves_lanes: bool) -> None:
        """Gives each namespace lanes of its own from now on."""
        self._writer.put(self._tables.meta, meta_keys.META_LANES_BY_NAMESPACE, meta_keys.MOVING if moves_lanes else b"")
        self.by_namespace, self.moves_lanes = True, moves_lanes
        # Other threads look for profiles that are not committed yet, so none may be forgotten here.
        self._load([*self._profiles])

    def find_queue(self, name: str) -> int | None:
        """The number of a queue that some job has used."""
        key = keys.interned(keys.QUEUE, name)
        if len(key) > keys.MAX_KEY_BYTES:
            return None
        value = self._writer.get(self._tables.interned, key)
        return keys.unpack_small_id(value) if value is not None else None

    def check_capacity(self, profiles: Sequence[bytes], schedules: Sequence[bytes] = ()) -> None:
        """Raises InvalidField when one of these, serialized, is new and none can be added any more."""
        for ids, field, given, count in (
            (self._tables.profile_ids, "profiles", profiles, self._state.profiles),
            (self._tables.schedule_ids, "schedules", schedules, self._state.schedules),
        ):
            if count < MOST_INTERNED:
                continue
            for number, serialized in enumerate(given):
                if self._writer.get(ids, keys.content(serialized)) is None:
                    problem = f"is unlike that of any job so far, of which {count:,} were different: use names again"
                    raise InvalidField(problem, field=f"{field}[{number}]")

    def intern_profile(self, serialized: bytes) -> Profile:
        """`serialized` is valid."""
        return self.intern_profiles([serialized])[0]

    def intern_profiles(self, distinct: Sequence[bytes]) -> list[Profile]:
        """Like `intern_profile`, for many profiles."""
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
        """The schedule, and whether it is new. `serialized` is valid."""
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
        """Whether a queue may have had jobs of more than one lane. Only the pace of firing depends on it."""
        lane = self._sole_lane(queue)
        if lane and lane_keys.QUEUE_BYTES + len(lane) < lane_keys.LANE_BYTES:
            # Earlier levels noted neither handlers nor concurrency keys, so those of all queues count.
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
        """The number of a namespace, queue, tenant, handler or concurrency key, from 1; a new one if need be."""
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
        """Tells the sweep under way, if any, that the profile has a new user."""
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
