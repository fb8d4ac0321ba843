"""Interns the settings, schedules and names that many jobs share, and caches them in decoded form.

To *intern* a value is to store it once and refer to it by a 4-byte id. A *profile* is a job's settings, such as its
handler, queue and retry policy, together with its tenant and concurrency key (store/jobs/profile_rows.py).
state/commands/sweep.py removes the interned rows that nothing refers to any more.
"""

from collections.abc import Mapping, Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState, InvalidField
from raftsched.state.memory.interned_ids import free_ids
from raftsched.state.memory.interning import Interner
from raftsched.state.memory.profile_cache import ProfileCache
from raftsched.state.memory.profiles import Profile
from raftsched.state.memory.sweep_marks import SweepMarks
from raftsched.store import keys, rows
from raftsched.store.environment import Reader
from raftsched.store.jobs import profile_rows
from raftsched.store.meta import meta_keys, meta_rows, sweep_rows
from raftsched.store.queues import lane_keys
from raftsched.store.writer import Writer

__all__ = ["MOST_INTERNED", "Catalog", "Profile", "Schedule", "read_namespace"]

# The most schedules, names or profile ids in each cache. A cache that grows beyond this is cleared.
CACHE_ENTRIES = 50_000
# The most profiles, names or schedules that can be stored at once. The bound is lower than 2 ** 32 to leave ids for
# the names in limits, and for the command that crosses it.
MOST_INTERNED = (1 << 32) - (1 << 24)


class Schedule:
    """An interned schedule. It is a cron schedule if `every_ms` is 0, and an interval otherwise."""

    __slots__ = ("_serialized", "end_ms", "every_ms", "has_calendars", "id")

    def __init__(self, number: int, serialized: bytes) -> None:
        self.id, self._serialized = number, serialized
        message = self.message
        self.every_ms, self.has_calendars = message.every_ms, bool(message.calendars)
        # An interval has no tick at or after this time. 0 means that it has no end.
        self.end_ms = message.end_ms

    @property
    def message(self) -> command_pb2.Schedule:
        """Decoded at each use, because a message takes ten times the memory of its bytes."""
        return command_pb2.Schedule.FromString(self._serialized)


def _offset_field(offset_s: int) -> bytes:
    return command_pb2.Schedule(start_offset_s=offset_s).SerializeToString()


def _identity(serialized: bytes) -> bytes:
    """Returns a stored schedule as it was interned: without the field that `set_start_offset` has appended."""
    stored = command_pb2.Schedule.FromString(serialized)
    return serialized.removesuffix(_offset_field(stored.start_offset_s) if stored.HasField("start_offset_s") else b"")


def read_namespace(reader: Reader, name: tuple[int, int]) -> str:
    """Returns the namespace for the (kind, id) of a namespace or concurrency key, or "" if that name is not stored."""
    text = reader.get(reader.tables.interned, keys.interned_text(*name)) or b""
    return text.decode().partition("\0")[0]


class Catalog(ProfileCache):
    """Interns profiles, schedules and names, and caches them.

    Only the core thread uses it.

    Invariants:

    * An interned profile or name never changes. Its id may be reused, so removing it also drops it from every cache.
    * While a sweep is in progress, every id that interning returns is marked, so the sweep keeps it.
    """

    def __init__(self, writer: Writer, state: meta_rows.StateRow) -> None:
        value = writer.get(writer.tables.meta, meta_keys.META_LANES_BY_NAMESPACE)
        super().__init__(writer, by_namespace=value is not None)
        # Whether executions are still being moved out of the older lanes that namespaces shared.
        self.moves_lanes = value == meta_keys.MOVING
        # The machine's state row, which has the newest ids of profiles, schedules, namespaces, queues and tenants.
        self._state = state
        # The ids that the sweep in progress has found in use, and so will not remove.
        self.marks = SweepMarks(writer)
        self._interner = Interner(writer, state, self.marks, self._note_lanes)
        # Caches `namespace_named`, by the (kind, id) of the interned name.
        self._lane_namespaces: dict[tuple[int, int], str] = {}
        # Caches `intern_profiles`. It is cleared when any profile is removed.
        self._profile_ids: dict[bytes, int] = {}
        # The decoded schedules, by the 4-byte ids that rows hold.
        self._schedules: dict[bytes, Schedule] = {}
        self._queue_names: dict[int, str] = {}
        self._queue_ids: dict[str, int] = {}
        self._handler_names: dict[int, str] = {}
        # By queue: the one lane that all its jobs have had, b"" if they have had several, or None if it has had no job.
        # It caches the rows `meta_keys.meta_sole_lane`.
        self._sole_lanes: dict[int, bytes | None] = {}

    def trim(self) -> None:
        super().trim()
        if len(self._profile_ids) > CACHE_ENTRIES:
            self._profile_ids = {}
        if len(self._schedules) > CACHE_ENTRIES:
            self._schedules = {}
        if len(self._handler_names) > CACHE_ENTRIES:
            self._handler_names = {}
        if len(self._lane_namespaces) > CACHE_ENTRIES:
            self._lane_namespaces = {}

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
            schedule = self._schedules[key] = Schedule(keys.unpack_small_id(key), value[rows.SCHEDULE.size :])
        return schedule

    def schedule_for(self, ticks: command_pb2.ExtendTicks | command_pb2.ReplaceTicks) -> Schedule | None:
        """Returns the schedule for which these ticks were computed, or None if it has been removed since."""
        found = self.find_schedule(keys.pack_small_id(ticks.schedule))
        return None if found and ticks.HasField("definition") and ticks.definition != found.message else found

    def queue_name(self, queue: int) -> str:
        if queue not in self._queue_names:
            value = self._writer.get(self._tables.interned, keys.interned_text(keys.QUEUE, queue))
            if value is None:
                raise ImpossibleState(f"queue {queue} has no name")
            self._queue_names[queue] = value.decode()
        return self._queue_names[queue]

    def handler_name(self, handler: int) -> str:
        if handler not in self._handler_names:
            (name,) = self._writer.get_all(self._tables.interned, [keys.interned_text(keys.HANDLER, handler)])
            self._handler_names[handler] = name.decode()
        return self._handler_names[handler]

    def namespace_named(self, name: tuple[int, int]) -> str:
        """Like `read_namespace`, but cached."""
        if name not in self._lane_namespaces:
            self._lane_namespaces[name] = read_namespace(self._writer, name)
        return self._lane_namespaces[name]

    def split_lanes_by_namespace(self, *, moves_lanes: bool) -> None:
        """Gives each namespace separate lanes from now on.

        `moves_lanes` is True while old lanes may still have executions.
        """
        self._writer.put(self._tables.meta, meta_keys.META_LANES_BY_NAMESPACE, meta_keys.MOVING if moves_lanes else b"")
        self.by_namespace, self.moves_lanes = True, moves_lanes
        self._profiles = {}

    @property
    def newest_tenant(self) -> int:
        return self._state.tenants

    def find_name(self, kind: int, text: str) -> int:
        """Returns the interned id of a name, or 0 if it has none."""
        key = keys.interned(kind, text)
        return (
            0 if len(key) > keys.MAX_KEY_BYTES else int.from_bytes(self._writer.get(self._tables.interned, key) or b"")
        )

    def find_queue(self, name: str) -> int | None:
        """Returns the interned id of a queue, or None if its name is not interned."""
        if name in self._queue_ids:
            return self._queue_ids[name]
        number = self.find_name(keys.QUEUE, name)
        return self._queue_ids.setdefault(name, number) if number else None

    def check_capacity(self, profiles: Sequence[bytes], schedules: Sequence[bytes] = ()) -> None:
        """Raises InvalidField if one of these serialized profiles or schedules is new, and the ids have run out."""
        entries, tables = self._writer.entries, self._tables
        # Each name has two rows.
        most_stored = max(entries(tables.profiles), entries(tables.interned) // 2)
        counts = most_stored, entries(tables.schedules) if schedules else 0
        if max(counts) < MOST_INTERNED:
            return
        for is_known, field, given, count in (
            (self._interner.has_profile, "profiles", profiles, counts[0]),
            (self._has_schedule, "schedules", schedules, counts[1]),
        ):
            if count < MOST_INTERNED:
                continue
            for number, serialized in enumerate(given):
                if not is_known(serialized):
                    problem = f"is new, and the limit of {count:,} distinct ones is reached: reuse an existing one"
                    raise InvalidField(problem, field=f"{field}[{number}]")

    def _has_schedule(self, serialized: bytes) -> bool:
        return self._writer.get(self._tables.schedule_ids, keys.content(serialized)) is not None

    def intern_profile(self, serialized: bytes) -> Profile:
        """Returns the profile for a serialized message, and interns it if it is new. The message must be valid."""
        return self.by_id(self.intern_profiles([serialized]))[0]

    def intern_profiles(self, distinct: Sequence[bytes]) -> list[int]:
        """Like `intern_profile`, for many distinct messages. Returns their ids."""
        if self.marks.position is not None:
            return self._interner.profiles(distinct)
        # Between sweeps, interning an existing profile writes nothing, so the cache cannot make replicas differ.
        if unknown := [serialized for serialized in distinct if serialized not in self._profile_ids]:
            self._profile_ids.update(zip(unknown, self._interner.profiles(unknown), strict=True))
        return [*map(self._profile_ids.__getitem__, distinct)]

    def _note_lanes(self, queue: int, profile_ids: Sequence[int]) -> None:
        """Records whether the queue still has only one lane, given these new profiles."""
        for number in profile_ids:
            if (known := self._sole_lane(queue)) == b"":
                return
            if known != (lane := self.by_id([number])[0].lane[lane_keys.QUEUE_BYTES : lane_keys.LANE_BYTES]):
                self._sole_lanes[queue] = b"" if known else lane
                self._writer.put(self._tables.meta, meta_keys.meta_sole_lane(queue), self._sole_lanes[queue] or b"")

    def intern_schedule(self, serialized: bytes) -> tuple[Schedule, bool]:
        """Returns the schedule for a valid serialized message, and whether this call has interned it."""
        content = keys.content(serialized)
        known = self._writer.get(self._tables.schedule_ids, content)
        if known is not None:
            self.marks.keep(sweep_rows.SCHEDULE, [keys.unpack_small_id(known)])
            return self.schedule(known), False
        key = keys.pack_small_id(*self._new_schedule_ids(1))
        self._writer.put(self._tables.schedule_ids, content, key)
        self._writer.put(self._tables.schedules, key, rows.SCHEDULE.pack(0) + serialized)
        return self.schedule(key), True

    def add_schedules(self, users: Mapping[bytes, int]) -> dict[bytes, Schedule]:
        """Interns those of the serialized schedules that are new, each with its number of jobs, and returns them."""
        writer, contents = self._writer, {keys.content(serialized): serialized for serialized in users}
        for content, _ in writer.get_many(self._tables.schedule_ids, contents):
            del contents[content]
        if not contents:
            return {}
        numbers = self._new_schedule_ids(len(contents))
        new, schedule_keys = contents.values(), [*map(keys.pack_small_id, numbers)]
        writer.put_each(self._tables.schedule_ids, [*contents], schedule_keys)
        writer.put_each(self._tables.schedules, schedule_keys, [rows.SCHEDULE.pack(users[one]) + one for one in new])
        return dict(zip(new, map(Schedule, numbers, new), strict=True))

    def set_start_offset(self, schedule: Schedule, offset_s: int) -> None:
        """Stores the UTC offset of the start in the row of an interval with a time zone."""
        key = keys.pack_small_id(schedule.id)
        (value,) = self._writer.get_all(self._tables.schedules, [key])
        serialized = _identity(value[rows.SCHEDULE.size :]) + _offset_field(offset_s)
        self._writer.put(self._tables.schedules, key, value[: rows.SCHEDULE.size] + serialized)
        self._schedules.pop(key, None)

    def _new_schedule_ids(self, count: int) -> Sequence[int]:
        numbers = free_ids(self._writer.cursor(self._tables.schedules), self._state.schedules, count)
        self._state.schedules = numbers[-1]
        self.marks.keep(sweep_rows.SCHEDULE, numbers)
        return numbers

    def is_shared(self, queue: int) -> bool:
        """Whether a queue may have had jobs of more than one lane.

        The result only affects how far ahead of the workers the fire loop fires.
        """
        lane = self._sole_lane(queue)
        if lane and lane_keys.QUEUE_BYTES + len(lane) < lane_keys.LANE_BYTES:
            # Rows that earlier releases wrote have only the lane's priority and tenant, so the queue's jobs may differ
            # in handler or concurrency key. Assume that they do if the whole cluster has had a second handler, or any
            # concurrency key.
            handlers, concurrency_keys = (
                int.from_bytes(self._writer.get(self._tables.meta, meta_keys.meta_interned(kind)) or b"")
                for kind in (keys.HANDLER, keys.CONCURRENCY_KEY)
            )
            return handlers > 1 or concurrency_keys > 0
        if lane and self.by_namespace:
            _, _, limit_or_namespace = lane_keys.lane_limited(keys.pack_small_id(queue) + lane)
            # A row from before the split of lanes does not say whether the queue has had several namespaces.
            return not limit_or_namespace and self._state.namespaces > 1
        return lane == b""

    def _sole_lane(self, queue: int) -> bytes | None:
        if queue not in self._sole_lanes:
            self._sole_lanes[queue] = self._writer.get(self._tables.meta, meta_keys.meta_sole_lane(queue))
        return self._sole_lanes[queue]

    def intern(self, kind: int, text: str) -> int:
        """Returns the id of a namespace, queue, tenant, handler or concurrency key, and interns it if it is new.

        Ids start at 1.
        """
        return self._interner.name(kind, text)

    def keep_profile(self, key: bytes) -> None:
        """Marks a profile as in use for the sweep in progress, if there is one.

        Call it when a row starts to refer to it.
        """
        if self.marks.position is not None:
            self.marks.keep_profiles([keys.unpack_small_id(key)])

    def remove_profile(self, key: bytes, value: bytes) -> None:
        self._writer.delete(self._tables.profiles, key)
        self._writer.delete(self._tables.profile_ids, profile_rows.id_key(value))
        self._profile_ids.clear()
        self._forget_removed(keys.unpack_small_id(key))

    def remove_schedule(self, key: bytes, value: bytes) -> None:
        self._writer.delete(self._tables.schedules, key)
        self._writer.delete(self._tables.schedule_ids, keys.content(_identity(value[rows.SCHEDULE.size :])))
        self._schedules.pop(key, None)

    def remove_name(self, kind: int, number: int, value: bytes) -> None:
        self._writer.delete(self._tables.interned, *keys.interned_each(kind, [value]))
        self._writer.delete(self._tables.interned, keys.interned_text(kind, number))
        self._interner.clear_caches()
        self._lane_namespaces.pop((kind, number), None)
        if kind == keys.QUEUE:
            self._writer.delete(self._tables.meta, meta_keys.meta_sole_lane(number))
            self._queue_names.pop(number, None)
            self._queue_ids.pop(value.decode(), None)
            self._sole_lanes.pop(number, None)
        elif kind == keys.HANDLER:
            self._handler_names.pop(number, None)
        elif kind == keys.TENANT:
            self._tenant_names.forget_one(number)
        elif kind == keys.SETTINGS:
            self._settings_numbers.forget_one(number)
