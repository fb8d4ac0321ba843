"""Client methods that use deduplication keys as a store of values, and for sets of such values."""

import math
import os
from collections import deque
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta

from raftsched.client.calls.coalescing import BULK_KEYS, Bulk, Pending
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.messages.fields import as_duration, build, counted_from, require, set_duration, within
from raftsched.client.transport import blocking
from raftsched.client.types.key_values import KeyValue, KeyWrite, SetStatus
from raftsched.v1 import dedup_pb2

# The keys of one read, and the members of one page.
_MAX_ITEMS = 1_000
# A longer wait takes several calls. A node that hangs delays a change by this time and the timeout of one attempt.
_LONGEST_POLL_S = 10.0
# The pause after a long poll has failed, in case nodes refuse only the calls that wait.
_AFTER_ERROR_S = 0.25


@dataclass(slots=True)
class _Writer:
    """Identifies a series of calls; see `WriteKeysRequest.writer`. Invariant: only one call uses it at a time."""

    id: int
    process: int
    next_sequence: int = 1


# The writers that no call uses. Threads need no lock, since each step is one operation on the deque.
_idle_writers = deque[_Writer]()


@contextmanager
def _own_writer() -> Iterator[_Writer]:
    try:
        writer = _idle_writers.pop()
    except IndexError:
        writer = None
    # A forked process must not continue the series of its parent.
    if writer is None or writer.process != os.getpid():
        writer = _Writer(int.from_bytes(os.urandom(8)) or 1, os.getpid())
    try:
        yield writer
    finally:
        _idle_writers.append(writer)


class KeyValueCalls(ClientPart):
    """The methods of Client for the values of keys, and for sets."""

    async def write_keys(self, writes: Sequence[KeyWrite]) -> list[SetStatus | None]:
        """Changes keys and sets, in order. Returns the status of each write's set, or None for a write without a set.

        Up to 250 writes of 1 MB together, or any single write, are atomic and take one commit. The client's own retries
        never undo a later write. It needs the role editor. Raises DisksNearlyFull once results have to wait too, and
        InvalidField for the key of a step or for one that `Context.claim_start` has recorded.
        """
        require(writes, Sequence, "writes")
        left = deque(Pending(_write_message(write, f"writes[{at}]")) for at, write in enumerate(writes))
        sets: list[SetStatus | None] = []
        with _own_writer() as writer:
            while part := [one.request for one in Bulk.take(left, BULK_KEYS)]:
                request = dedup_pb2.WriteKeysRequest(
                    namespace=self.namespace, writes=part, writer=writer.id, sequence=writer.next_sequence
                )
                writer.next_sequence += len(part)
                with counted_from(len(sets)):
                    response = await self._pool.call(
                        lambda stubs: stubs.dedup.WriteKeys, request, timeout_s=self._timeout_s, mutates=True
                    )
                self._index = max(self._index, response.index)
                for write, one in zip(part, response.sets, strict=True):
                    completed_by = one.completed_by if one.HasField("completed_by") else None
                    sets.append(SetStatus(one.generation, one.member_count, completed_by) if write.set_name else None)
        return sets

    async def read_keys(
        self, keys: Sequence[str] | Mapping[str, int], *, wait: timedelta | float = 0
    ) -> dict[str, KeyValue]:
        """Returns those of the keys that have a value. The read is linearizable, and takes no commit.

        Args:
            keys: The keys, or a mapping from each key to the version seen last, with 0 for no value. Only keys with
                another version are returned, so a key that is gone is returned without a value.
            wait: How long to wait while there is nothing to return, for up to 1,000 keys.
        """
        deadline_s = blocking.now_s() + as_duration(wait, "wait").total_seconds()
        if isinstance(keys, str | bytes) or not isinstance(keys, Sequence | Mapping):
            raise InvalidField("must be a sequence of keys, or a mapping from keys to versions", field="keys")
        seen = {}
        for at, key in enumerate(keys):
            with within(f"keys[{at}]"):
                seen[key] = build(dedup_pb2.KeyVersion, key=key, version=keys[key] if isinstance(keys, Mapping) else 0)
        if wait and len(seen) > _MAX_ITEMS:
            raise InvalidField(f"{len(seen):,} keys are too many to wait for; give up to {_MAX_ITEMS:,}", field="keys")
        versions, numbers, first = [*seen.values()], {key: at for at, key in enumerate(seen)}, 0
        found: dict[str, KeyValue] = {}
        while part := versions[first : first + _MAX_ITEMS]:
            request = dedup_pb2.GetKeysRequest(namespace=self.namespace, keys=part)
            with counted_from(first):
                response = await self._poll_keys(request, 0.0 if found else deadline_s)
            for one in response.values:
                found[one.key] = KeyValue(one.value if one.version else None, one.version, one.is_final)
            if response.has_more:
                first = numbers[response.values[-1].key] + 1
            elif found or blocking.now_s() >= deadline_s:
                first += len(part)
        return found

    async def _poll_keys(self, request: dedup_pb2.GetKeysRequest, deadline_s: float) -> dedup_pb2.GetKeysResponse:
        if (wait_s := min(deadline_s - blocking.now_s(), _LONGEST_POLL_S)) > 0:
            request.wait.FromMilliseconds(int(wait_s * 1000) + 1)
            try:
                response = await self._pool.long_poll(lambda stubs: stubs.dedup.GetKeys, request, wait_s)
            except RaftschedError as error:
                # The call below fails over to another node or a new token, or raises the error again.
                if error.retryable:
                    await blocking.sleep(min(wait_s, _AFTER_ERROR_S))
            else:
                self._index = max(self._index, response.index)
                return response
        request.ClearField("wait")
        return await self._call(lambda stubs: stubs.dedup.GetKeys, request)

    def set_members(
        self, set_name: str, *, generation: int = 0, linearizable: bool = False
    ) -> AsyncIterator[tuple[str, bytes]]:
        """Lists a set's members as (name, value): by position, and then in the order of joining.

        Raises InvalidField for `generation` if the set is cleared or expires during the listing, or if it no longer has
        the given `generation`. Otherwise a set that does not exist is empty.
        """
        request = build(
            dedup_pb2.ListSetMembersRequest,
            namespace=self.namespace,
            set_name=set_name,
            generation=generation,
            page_size=_MAX_ITEMS,
        )

        async def pages() -> AsyncIterator[dedup_pb2.ListSetMembersResponse]:
            async for page in self._pages(lambda stubs: stubs.dedup.ListSetMembers, request, linearizable):
                request.generation = page.status.generation
                yield page

        return self._items(pages(), lambda page: [(one.key, one.value) for one in page.members])


def _write_message(write: KeyWrite, path: str) -> dedup_pb2.KeyWrite:
    require(write, KeyWrite, path)
    with within(path):
        require(write.value, bytes, "value")
        message = build(
            dedup_pb2.KeyWrite,
            action=f"KEY_ACTION_{write.action}",
            key=write.key,
            value=write.value,
            is_final=write.final,
            set_name=write.set_name,
            position=write.position,
            size=write.size,
            generation=write.generation,
            if_version=write.if_version,
        )
        if write.keep == math.inf:
            message.keep_forever = True
        elif write.keep is not None:
            set_duration(message.keep, as_duration(write.keep, "keep"), "keep")
    return message
