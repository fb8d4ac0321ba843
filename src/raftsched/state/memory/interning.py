"""Gives ids to new names, settings and profiles, and writes their rows."""

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from itertools import compress, filterfalse

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory.interned_ids import free_ids
from raftsched.state.memory.sweep_marks import SweepMarks
from raftsched.store import keys
from raftsched.store.jobs import profile_rows
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.store.writer import Writer

# The fields of StateRow that have the newest id of a kind of name. Other kinds have a row in `meta`.
_COUNTERS = {keys.NAMESPACE: "namespaces", keys.QUEUE: "queues", keys.TENANT: "tenants"}
# An id that no value gets.
_UNKNOWN = (1 << 32) - 1
_CACHED_SETTINGS = 10_000

# Returns the ids of some values of one kind.
_IdsOf = Callable[[int, Sequence[bytes]], list[int]]
# Gets a queue's id, and the ids of its new profiles.
_OnNew = Callable[[int, Sequence[int]], None]


class Interner:
    """Interns for the catalog.

    Invariant: while a sweep is in progress, every id that interning returns is marked, so the sweep keeps it.
    """

    def __init__(self, writer: Writer, state: meta_rows.StateRow, marks: SweepMarks, on_new: _OnNew) -> None:
        self._writer = writer
        self._tables = writer.tables
        self._state = state
        self._marks = marks
        self._on_new = on_new
        # Caches the ids of interned settings by their serialized form, and their queues by those ids.
        self._settings_ids: dict[bytes, int] = {}
        self._queues: dict[int, int] = {}
        # Whether all profiles are known to have narrow rows. This class writes no others.
        self._are_narrow = False

    def clear_caches(self) -> None:
        """Call it when a name or settings are removed."""
        self._settings_ids, self._queues = {}, {}

    def name(self, kind: int, text: str) -> int:
        """Returns the id of a namespace, queue, tenant, handler or concurrency key, and interns it if it is new."""
        key = keys.interned(kind, text)
        known = self._writer.get(self._tables.interned, key)
        if known is not None:
            number = keys.unpack_small_id(known)
        else:
            (number,) = self._new_ids(kind, 1)
            self._writer.put(self._tables.interned, key, keys.pack_small_id(number))
            self._writer.put(self._tables.interned, keys.interned_text(kind, number), text.encode())
        self._marks.keep(kind, (number,))
        return number

    def has_profile(self, serialized: bytes) -> bool:
        id_keys = keys.content(serialized), *self._narrow_rows([serialized], self._find_all, {})
        return any(self._writer.get_each(self._tables.profile_ids, id_keys))

    def profiles(self, distinct: Sequence[bytes]) -> list[int]:
        """Returns the ids of valid serialized profiles, and interns those that are new."""
        self._are_narrow = self._are_narrow or not self._may_have_whole_rows()
        if self._are_narrow:
            numbers = self._narrow_profiles(distinct)
        else:
            # Earlier releases wrote whole rows. Those keep their ids, so that a job's unchanged settings compare equal.
            found = self._writer.get_each(self._tables.profile_ids, map(keys.content, distinct))
            others = [serialized for serialized, key in zip(distinct, found, strict=True) if key is None]
            narrow = iter(self._narrow_profiles(others) if others else ())
            numbers = [int.from_bytes(key) if key else next(narrow) for key in found]
        self._marks.keep_profiles(numbers)
        return numbers

    def _may_have_whole_rows(self) -> bool:
        """Whole rows are the oldest, so they come first until the ids wrap around."""
        first = self._writer.cursor(self._tables.profiles)
        if first.first() and not profile_rows.is_narrow(first.value()):
            return True
        return self._writer.get(self._tables.meta, meta_keys.META_WHOLE_PROFILES) is not None

    def _narrow_profiles(self, serialized: Sequence[bytes]) -> list[int]:
        # During a sweep, interning known settings marks them, so every replica must do it.
        if self._marks.position is not None or len(self._settings_ids) > _CACHED_SETTINGS:
            self.clear_caches()
        wanted = self._narrow_rows(serialized, self._intern_all, self._settings_ids)
        known = dict(self._writer.get_many(self._tables.profile_ids, wanted))
        if new := [*filterfalse(known.__contains__, dict.fromkeys(wanted))]:
            numbers = free_ids(self._writer.cursor(self._tables.profiles), self._state.profiles, len(new))
            if min(numbers) <= self._state.profiles and self._may_have_whole_rows():
                self._writer.put(self._tables.meta, meta_keys.META_WHOLE_PROFILES, b"")
            self._state.profiles = numbers[-1]
            profile_keys = [*map(keys.pack_small_id, numbers)]
            self._writer.put_many(self._tables.profiles, profile_keys, new)
            self._writer.put_many(self._tables.profile_ids, new, profile_keys)
            known.update(zip(new, profile_keys, strict=True))
            self._announce(numbers, new)
        return [*map(int.from_bytes, map(known.__getitem__, wanted))]

    def _announce(self, numbers: Sequence[int], new_rows: Sequence[bytes]) -> None:
        by_settings: dict[int, list[int]] = {}
        for number, (_, _, settings) in zip(numbers, map(profile_rows.NARROW.unpack, new_rows), strict=True):
            by_settings.setdefault(settings, []).append(number)
        for settings, alike in by_settings.items():
            if settings not in self._queues:
                settings_row = profile_rows.interned_value(self._writer, keys.SETTINGS, settings)
                _, self._queues[settings], _ = profile_rows.SETTINGS.unpack_from(settings_row)
            self._on_new(self._queues[settings], alike)

    def _narrow_rows(self, serialized: Sequence[bytes], ids_of: _IdsOf, settings_ids: dict[bytes, int]) -> list[bytes]:
        """`settings_ids` has the settings that need no lookup. The others are added to it."""
        settings, tenants, concurrency_keys = zip(*map(profile_rows.split, serialized), strict=True)
        if unknown := [*filterfalse(settings_ids.__contains__, dict.fromkeys(settings))]:
            namespaces, queues, handlers = zip(*map(_names_in, unknown), strict=True)
            names = ids_of(keys.NAMESPACE, namespaces), ids_of(keys.QUEUE, queues), ids_of(keys.HANDLER, handlers)
            settings_rows = [*map(bytes.__add__, map(profile_rows.SETTINGS.pack, *names), unknown)]
            settings_ids.update(zip(unknown, ids_of(keys.SETTINGS, settings_rows), strict=True))
        key_ids = [0] * len(serialized)
        if keyed := [*compress(range(len(serialized)), concurrency_keys)]:
            prefixes = {one: _names_in(one)[0] + b"\0" for one in set(settings)}
            texts = [prefixes[settings[at]] + concurrency_keys[at] for at in keyed]
            for at, number in zip(keyed, ids_of(keys.CONCURRENCY_KEY, texts), strict=True):
                key_ids[at] = number
        tenant_ids = ids_of(keys.TENANT, tenants)
        return [*map(profile_rows.NARROW.pack, key_ids, tenant_ids, map(settings_ids.__getitem__, settings))]

    def _find_all(self, kind: int, values: Sequence[bytes]) -> list[int]:
        """Returns the id of each value, or _UNKNOWN if it is not interned."""
        found = self._writer.get_each(self._tables.interned, keys.interned_each(kind, values))
        return [int.from_bytes(key) if key else _UNKNOWN for key in found]

    def _intern_all(self, kind: int, values: Sequence[bytes]) -> list[int]:
        distinct = [*dict.fromkeys(values)]
        numbers = dict(zip(distinct, self._find_all(kind, distinct), strict=True))
        if _UNKNOWN in numbers.values():
            new = [value for value, number in numbers.items() if number == _UNKNOWN]
            ids, table = self._new_ids(kind, len(new)), self._tables.interned
            self._writer.put_many(table, keys.interned_each(kind, new), [*map(keys.pack_small_id, ids)])
            self._writer.put_many(table, [keys.interned_text(kind, number) for number in ids], new)
            numbers.update(zip(new, ids, strict=True))
            if kind == keys.SETTINGS and any(map(_has_fifo, new)):
                self._writer.put(self._tables.meta, meta_keys.META_FIFO, b"")
        self._marks.keep(kind, numbers.values())
        return [*map(numbers.__getitem__, values)]

    def _new_ids(self, kind: int, count: int) -> Sequence[int]:
        """Takes the next ids of a kind of name. Ids start at 1."""
        cursor, key_of = self._writer.cursor(self._tables.interned), partial(keys.interned_text, kind)
        if counter := _COUNTERS.get(kind):
            numbers = free_ids(cursor, getattr(self._state, counter), count, key_of)
            setattr(self._state, counter, numbers[-1])
        else:
            key = meta_keys.meta_interned(kind)
            numbers = free_ids(cursor, int.from_bytes(self._writer.get(self._tables.meta, key) or b""), count, key_of)
            self._writer.put(self._tables.meta, key, keys.pack_small_id(numbers[-1]))
        return numbers


def _has_fifo(settings_row: bytes) -> bool:
    return command_pb2.Profile.FromString(settings_row[profile_rows.SETTINGS.size :]).fifo


@lru_cache(maxsize=2_048)
def _names_in(settings: bytes) -> tuple[bytes, bytes, bytes]:
    message = command_pb2.Profile.FromString(settings)
    return message.namespace.encode(), message.queue.encode(), message.handler.encode()
