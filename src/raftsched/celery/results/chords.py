"""Keeps each run of a chord in one generation of a set, whose members are the header's tasks.

    begin: clear ─▶ expect, grow and join, in any order ─▶ complete ─▶ the callback is sent ─▶ clear

A member joins once, and its first outcome counts. The cluster names the write that has completed the set, also to a
repeat of that write, until the last clear. So if the completing member dies, whoever ends it next sends the callback.
The request ids of that send derive from the generation, so a raftsched broker accepts it only once.
"""

import logging
import uuid
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from celery import current_task, maybe_signature, states
from celery.exceptions import ChordError
from celery.result import GroupResult, ResultSet, result_from_tuple
from celery.utils.functional import LRUCache
from kombu.exceptions import OperationalError

from raftsched.celery import sends
from raftsched.celery.results.store import Store, keep_of, name_of, part_deletes
from raftsched.client.errors import DisksNearlyFull, InvalidField
from raftsched.client.types.key_values import KeyWrite, SetStatus

logger = logging.getLogger(__name__)

# The member that holds the structure of a header with nested groups.
_SHAPE = "shape"
# Each join renews the set, but not the parts of its large members. They are deleted with it, or else after this time.
_PARTS_KEEP_S = 30 * 86_400
_MOST_UNSIZED = 1_000
# These leave the chord as it is, for the next try.
_OUTAGES = (OperationalError, DisksNearlyFull)


class Chords:
    """The chords of one backend."""

    def __init__(self, backend: Any, store: Store) -> None:
        self._backend = backend
        self._store = store
        expires = backend.app.conf.get("result_chord_expires")
        self._keep_s = keep_of(backend.expires if expires is None else backend.prepare_expires(expires))
        # The callbacks of the chords whose headers this process is sending, by group id.
        self._unsized = LRUCache(_MOST_UNSIZED)

    def begin(self, group_id: str, results: Sequence[Any], callback: Any) -> None:
        """`results` is a list, unless the header is a generator that must not be run ahead."""
        name, keep_s = self._set_of(group_id), self._keep_s
        writes = [KeyWrite.clear(name, name_of(sends.next_request_id(lambda: _run_label(group_id))), keep=keep_s)]
        if type(results) in (list, tuple) and any(isinstance(one, GroupResult) for one in results):
            shape = self._pack([one.as_tuple() for one in results])
            writes += [KeyWrite.grow(name, _SHAPE, keep=keep_s), KeyWrite.join(name, _SHAPE, shape, keep=keep_s)]
        self._store.write(writes)
        self._unsized[group_id] = callback

    def expect(self, group_id: str, size: int) -> None:
        """This completes the set if the header's last entry has no task, and the others have finished."""
        (status,) = self._store.write([KeyWrite.expect(self._set_of(group_id), size, keep=self._keep_s)])
        callback = self._unsized.pop(group_id, None)
        if status is not None and status.completed_by == "" and callback is not None:
            self._finish(group_id, status, callback.clone())

    def grow(self, group_id: str, task_id: str) -> None:
        self._store.write([KeyWrite.grow(self._set_of(group_id), name_of(task_id), keep=self._keep_s)])

    def join(self, request: Any, state: str, encoded_result: object, *together: KeyWrite) -> None:
        """Counts a member, atomically with the writes `together`, and ends the chord if that completes it."""
        index = getattr(request, "group_index", None)
        # A header may have the same frozen signature twice.
        member, value = name_of(f"{request.id}/{index}"), self._pack([str(request.id), state, encoded_result])
        join = KeyWrite.join(self._set_of(request.group), member, value, keep=self._keep_s, final=True, position=index)
        *_, status = self._store.write([*together, join])
        if status is not None and status.completed_by == member:
            self._finish(request.group, status, maybe_signature(request.chord, app=self._backend.app))

    def _set_of(self, group_id: str) -> str:
        return name_of(self._backend.get_key_for_chord(group_id))

    def _pack(self, value: object) -> bytes:
        return self._store.pack(uuid.uuid4().hex, self._backend.encode(value), max(self._keep_s, _PARTS_KEEP_S))

    def _finish(self, group_id: str, status: SetStatus, callback: Any) -> None:
        name = self._set_of(group_id)
        try:
            members = dict(self._store.members(name, status.generation))
        except InvalidField as error:
            if error.field != "generation":
                raise
            # A repeat of this member has finished the chord, or the application has started it again.
            return
        with sends.repeatable(uuid.uuid5(uuid.NAMESPACE_URL, f"{name}/{status.generation}").hex):
            try:
                self._send(callback, members)
            except ChordError as error:
                logger.exception("Chord %r raised: %r", group_id, error)
                self._backend.chord_error_from_stack(callback, error)
        parts = [delete for stored in members.values() for delete in part_deletes(stored)]
        self._store.write([KeyWrite.clear(name, generation=status.generation), *parts])

    def _send(self, callback: Any, members: Mapping[str, bytes]) -> None:
        """Raises ChordError, with the texts that Redis's backend has."""
        step = "Join"
        try:
            results = self._results(members)
            step = "Callback"
            if retrying := getattr(self._backend.app.amqp, "_retry_publish", None):
                retrying(callback.delay, results)
            else:
                callback.delay(results)
        except (ChordError, *_OUTAGES):
            raise
        except Exception as error:  # noqa: BLE001
            raise ChordError(f"{step} error: {error!r}") from None

    def _results(self, members: Mapping[str, bytes]) -> list[object]:
        outcomes = [self._unpack(stored) for name, stored in members.items() if name != _SHAPE]
        results = []
        for task_id, state, result in outcomes:
            value = self._backend.exception_to_python(result) if state in states.EXCEPTION_STATES else result
            if state in states.PROPAGATE_STATES:
                cause = value if isinstance(value, Exception) else None
                raise ChordError(f"Dependency {task_id} raised {value!r}") from cause
            results.append((task_id, value))
        if _SHAPE not in members:
            return [value for _, value in results]
        by_id, app = dict(results), self._backend.app
        return [self._nested(result_from_tuple(one, app), by_id) for one in self._unpack(members[_SHAPE])]

    def _nested(self, result: Any, by_id: Mapping[str, object]) -> object:
        if isinstance(result, ResultSet):
            return [self._nested(one, by_id) for one in result.results]
        if result.id in by_id:
            return by_id[result.id]
        return result.get(self._backend.app.conf.result_chord_join_timeout, disable_sync_subtasks=False)

    def _unpack(self, stored: bytes) -> Any:
        if (value := self._store.unpack(stored)) is None:
            raise LookupError("the result of a member has expired")
        return self._backend.decode(value)


def _run_label(group_id: str) -> str:
    """Names one send of a chord. A redelivered task gets the same name again, so the members that have joined stay."""
    request = current_task.request if current_task else None
    if request is None or request.id is None:
        return uuid.uuid4().hex
    counts = vars(request).setdefault("_raftsched_chords", Counter())
    counts[group_id] += 1
    return f"{request.id}/{request.retries}/{counts[group_id]}"
