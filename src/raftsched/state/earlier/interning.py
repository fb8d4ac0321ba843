"""Interns profiles and schedules at levels 1 to 3."""

from collections.abc import Callable, Sequence
from functools import cache

from raftsched.internal.v1 import command_pb2
from raftsched.state.memory.interning import Interner
from raftsched.state.memory.schedule_interning import InternedSchedule, ScheduleInterner
from raftsched.store import keys
from raftsched.store.jobs import profile_rows


class WholeProfileInterner(Interner):
    """Gives each profile a whole copy of its settings."""

    def profiles(self, distinct: Sequence[bytes]) -> list[int]:
        contents = [*map(keys.content, distinct)]
        found = self._writer.get_each(self._tables.profile_ids, contents)
        intern, numbers = cache(self.name), []
        for serialized, content, key in zip(distinct, contents, found, strict=True):
            numbers.append(int.from_bytes(key or self._add_profile(serialized, content, intern)))
            self._marks.keep_profiles(numbers[-1:])
        return numbers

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
        self._marks.keep_profiles([self._state.profiles])
        self._writer.put(self._tables.profile_ids, content, key)
        self._listener.note_retention(message)
        names = (namespace, queue, tenant, handler, concurrency_key)
        self._writer.put(self._tables.profiles, key, profile_rows.WHOLE.pack(*names) + serialized)
        self._listener.note_lanes(queue, [self._state.profiles])
        return key


class ScheduleInternerOfLevel3(ScheduleInterner):
    """Stores new schedules one by one, and replaces every unused tick table."""

    def _add_new(self, *_: object) -> dict[int, InternedSchedule]:
        return {}

    def _reuse(self, *_: object) -> bool:
        return False
