"""Reads profiles for commands, and caches them: as columns for batches, and as objects for single jobs."""

import struct
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import filterfalse

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model.sums import sums
from raftsched.state.memory import profiles
from raftsched.state.memory.profile_columns import PROFILE_COLUMNS, ProfileColumns, SettingsTable, Traits
from raftsched.state.memory.profiles import Profile
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints, Records
from raftsched.store.id_cache import IdCache, ObjectCache
from raftsched.store.jobs import profile_rows
from raftsched.store.writer import Writer
from raftsched.v1 import worker_pb2

# The most `Profile` objects, about 70 MB, and the most decoded settings. A cache that grows beyond this is cleared.
CACHED_PROFILES = 120_000
# The most slots of each `ObjectCache`.
CACHED_OBJECTS = 1 << 17
# The cache of columns has a slot of 20 bytes for each stored profile, within these bounds.
FEWEST_SLOTS, MOST_SLOTS = 1 << 8, 1 << 21
# The settings that are sent to workers, beside the tenant. A lease carries them as a JobKind message (worker.proto).
_WORKER_SETTINGS = ("namespace", "handler", "queue", "content_type", "run_timeout_ms", "max_attempts")
_STORED_ID = np.dtype(">u4")


class ProfileCache:
    """The part of the catalog that reads profiles. Only the core thread uses it.

    Invariants:

    * An interned row never changes, and leaves the caches when it is removed, so a cached value is never stale.
    * `_columns`, `_settings_numbers` and `_for_workers` hold numbers of `_settings`, so they are cleared with it. That
      happens only between commands, and in Sweep.
    """

    def __init__(self, writer: Writer, *, by_namespace: bool) -> None:
        self._writer = writer
        self._tables = writer.tables
        # Whether each namespace has separate lanes, which begins when the first worker that is restricted to one
        # namespace connects.
        self.by_namespace = by_namespace
        self._profiles: dict[int, Profile] = {}
        self._forget_columns()

    def _forget_columns(self) -> None:
        self._settings = SettingsTable()
        # The numbers in `_settings`, by the interned id of the settings.
        self._settings_numbers = ObjectCache[int](CACHED_OBJECTS)
        # The settings as workers get them, by their number.
        self._for_workers = ObjectCache[bytes](CACHED_OBJECTS)
        self._columns = IdCache(PROFILE_COLUMNS, FEWEST_SLOTS)
        self._tenant_names = ObjectCache[str](CACHED_OBJECTS)
        # The latest argument and result of `traits` and `columns`. Several rules of a command ask about the same batch.
        self._latest: tuple[Mapping[int, int], Mapping[Traits, int]] = {}, {}
        self._latest_columns: tuple[bytes, ProfileColumns] | None = None

    def trim(self) -> None:
        """Clears the caches that are too large. Call it between commands."""
        if len(self._profiles) > CACHED_PROFILES:
            self._profiles = {}
        if len(self._settings.decoded) > CACHED_PROFILES:
            self._forget_columns()

    def _forget_removed(self, profile_id: int) -> None:
        """Forgets a removed profile, and clears the columns once most of what they hold has been removed."""
        self._profiles.pop(profile_id, None)
        self._columns.forget_one(profile_id)
        self._latest, self._latest_columns = ({}, {}), None
        # These are the caches of `get_profile` and of search/scopes.py, for queries in the write transaction.
        self._writer.shared.pop(command_pb2.Profile, None)
        self._writer.shared.pop(profile_rows.StoredProfile, None)
        cached = max(len(self._settings.decoded), (self._columns.size - FEWEST_SLOTS) // 2)
        if cached > 2 * self._writer.entries(self._tables.profiles):
            self._forget_columns()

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
            stored = profile_rows.resolve(self._writer, value)
            self._profiles[number] = profiles.decode_profile(number, stored, by_namespace=self.by_namespace)

    def columns(self, profile_ids: Ints) -> ProfileColumns:
        """Returns these profiles as arrays. Asking again about the same batch is cheap."""
        asked = profile_ids.tobytes()
        if self._latest_columns is None or self._latest_columns[0] != asked:
            records, is_cached = self._columns.get(profile_ids)
            if False in is_cached.tobytes():
                positions = (~is_cached).nonzero()[0]
                missing = arrays.distinct(wanted := profile_ids[positions])
                loaded = self._read_columns(missing)
                if missing[-1] >= self._columns.size:
                    self._grow_columns()
                self._columns.put(missing, loaded)
                records.put(positions, loaded.take(missing.searchsorted(wanted)))
            self._latest_columns = asked, ProfileColumns(records, self._settings)
        return self._latest_columns[1]

    def _grow_columns(self) -> None:
        slots = min(MOST_SLOTS, 1 << self._writer.entries(self._tables.profiles).bit_length())
        if slots > self._columns.size:
            self._columns.resize(slots)

    def _read_columns(self, profile_ids: Ints) -> Records:
        found = self._writer.get_all(self._tables.profiles, profile_ids.astype(_STORED_ID).view("V4").tolist())
        if len(joined := b"".join(found)) > profile_rows.NARROW.size * len(found):
            # Some are *whole* rows that earlier releases wrote, with a copy of the settings instead of their id.
            stored = [profile_rows.resolve(self._writer, row) for row in found]
            decoded = self._settings.numbers([one.settings_row for one in stored])
            fields = [(one.concurrency_key, one.tenant, number) for one, number in zip(stored, decoded, strict=True)]
            return np.array(fields, PROFILE_COLUMNS)
        records = np.frombuffer(joined, _STORED_ID).astype(np.uint32).view(PROFILE_COLUMNS)
        numbers = self._settings_numbers.get(arrays.ints(records["settings"]), self._numbers_of)
        records["settings"] = np.fromiter(numbers, np.uint32, len(records))
        return records

    def _numbers_of(self, settings_ids: Iterable[int]) -> list[int]:
        return self._settings.numbers(self._interned(keys.SETTINGS, settings_ids))

    def worker_settings(self, profile_ids: Ints) -> tuple[Sequence[bytes], Sequence[str]]:
        """Returns each profile's settings for workers, as a serialized JobKind without a tenant, and its tenant."""
        columns = self.columns(profile_ids)
        settings = self._for_workers.get(columns["settings"], self._encoded)
        return settings, self._tenant_names.get(columns["tenant"], self._names)

    def _encoded(self, numbers: Iterable[int]) -> Iterable[bytes]:
        return [_encode_for_worker(self._settings.decoded[number].serialized) for number in numbers]

    def _names(self, tenants: Iterable[int]) -> Iterable[str]:
        return map(bytes.decode, self._interned(keys.TENANT, tenants))

    def _interned(self, kind: int, numbers: Iterable[int]) -> list[bytes]:
        return self._writer.get_all(self._tables.interned, [keys.interned_text(kind, number) for number in numbers])

    def traits(self, profile_counts: Mapping[int, int]) -> Mapping[Traits, int]:
        """Converts counts by profile id into counts by traits.

        The caller must not change the argument afterwards, because the result is cached by the argument's identity.
        """
        if profile_counts is not self._latest[0]:
            self._latest = profile_counts, sums(self.traits_of(profile_counts), profile_counts.values())
        return self._latest[1]

    def traits_of(self, profile_ids: Collection[int]) -> list[Traits]:
        numbers = self.columns(arrays.ints([*profile_ids]))["traits"]
        return [*map(self._settings.traits.__getitem__, numbers.tolist())]


def _encode_for_worker(serialized: bytes) -> bytes:
    message = command_pb2.Profile.FromString(serialized)
    settings = {name: getattr(message, name) for name in _WORKER_SETTINGS}
    kind = worker_pb2.JobKind(
        **settings, at_most_once_grace_ms=profiles.grace_ms(message), retry=profiles.retry_policy(message)
    )
    if message.takes_task_limits:
        kind.unnamed.at_most_once = not message.at_most_once
        kind.unnamed.max_attempts = message.has_default_attempts
        kind.unnamed.non_retryable_errors = not message.non_retryable_errors
        kind.unnamed.run_timeout = not message.run_timeout_ms
    return kind.SerializeToString()
