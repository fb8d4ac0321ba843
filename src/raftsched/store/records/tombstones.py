"""The table `tombstones`: which removed executions and one-off jobs had succeeded.

    JOB or EXECUTION, id // PAGE_IDS u64 -> a page: written_ms u64, bits u8, a code of that many bits for each id, texts
    _BY_TIME, written_ms u64, the page's key -> empty

The texts are the page's distinct tombstones, and a code is a position among them. The empty text stands for an id
without a tombstone, about which nothing is known. An id thus takes a few bits, and none if all of its page are alike.
The texts spell names out, because a sweep reuses interned ids.

Invariant: each page has one _BY_TIME row, and at least one tombstone.
"""

import struct
from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import NamedTuple

import numpy as np

from raftsched.model.errors import ExecutionNotFound, JobNotFound
from raftsched.model.limits import DAY_MS
from raftsched.store import arrays, keys
from raftsched.store.arrays import Ints
from raftsched.store.environment import Reader
from raftsched.store.writer import Writer

JOB, EXECUTION, _BY_TIME = b"j", b"e", b"t"
PAGE_IDS = 4_096
# A page expires this long after its last change, or when it is the oldest of too many: about 500 million one-offs.
KEPT_MS, MAX_PAGES = 30 * DAY_MS, 1 << 18
_HEAD = struct.Struct(">QB")
_TIME_KEY = struct.Struct(">cQ9s")
# Neither byte occurs in UTF-8.
_BETWEEN_TEXTS, _BETWEEN_FIELDS = b"\xff", b"\xfe"


class Tombstone(NamedTuple):
    """What remains of a success. Only a job's tombstone has the handler."""

    namespace: str
    handler: str
    had_result: bool

    def pack(self) -> bytes:
        return _BETWEEN_FIELDS.join((self.namespace.encode(), self.handler.encode(), b"r" * self.had_result))

    @property
    def metadata(self) -> dict[str, str]:
        """For the error that says that the job or execution is not found."""
        return {"state": "SUCCEEDED", "result": "removed" if self.had_result else "none"}


def find(reader: Reader, kind: bytes, number: int) -> Tombstone | None:
    page = reader.get(reader.tables.tombstones, kind + keys.pack_id(number // PAGE_IDS))
    if page is None:
        return None
    bits, codes, texts = _parts(page)
    start, shift = divmod(number % PAGE_IDS * bits, 8)
    if not (text := texts[int.from_bytes(codes[start : start + 3], "little") >> shift & (1 << bits) - 1]):
        return None
    namespace, handler, had_result = text.split(_BETWEEN_FIELDS)
    return Tombstone(namespace.decode(), handler.decode(), bool(had_result))


def job_not_found(reader: Reader, job: int) -> JobNotFound:
    """Returns the error for a missing job, which says whether it is known to have succeeded."""
    if (found := find(reader, JOB, job)) is None:
        return JobNotFound(job_id=str(job))
    message = f"Job {job} succeeded, and has since been removed from the history."
    return JobNotFound(message, job_id=str(job), handler=found.handler, **found.metadata)


def execution_not_found(reader: Reader, execution: int, field: str = "") -> ExecutionNotFound:
    """Like `job_not_found`."""
    if (found := find(reader, EXECUTION, execution)) is None:
        return ExecutionNotFound(field=field, execution_id=str(execution))
    message = f"Execution {execution} succeeded, and has since been removed from the history."
    return ExecutionNotFound(message, execution_id=str(execution), **found.metadata)


def put(writer: Writer, kind: bytes, texts: Mapping[int, bytes], now_ms: int) -> None:
    """Stores packed tombstones by id. An empty text deletes the id's tombstone."""
    pages: defaultdict[int, dict[int, bytes]] = defaultdict(dict)
    for number, text in texts.items():
        pages[number // PAGE_IDS][number % PAGE_IDS] = text
    for page, changes in pages.items():
        _change_page(writer, kind + keys.pack_id(page), changes, now_ms)


def _change_page(writer: Writer, key: bytes, changes: Mapping[int, bytes], now_ms: int) -> None:
    table = writer.tables.tombstones
    if page := writer.get(table, key):
        writer.delete(table, _TIME_KEY.pack(_BY_TIME, _HEAD.unpack_from(page)[0], key))
    bits, packed, texts = _parts(page) if page else (0, b"", [b""])
    texts = [*dict.fromkeys((*texts, *changes.values()))]
    codes, code_of = _unpack_codes(packed, bits), {text: code for code, text in enumerate(texts)}
    codes[[*changes]] = [*map(code_of.__getitem__, changes.values())]
    is_used = np.bincount(codes) > 0
    texts = [texts[code] for code in is_used.nonzero()[0].tolist()]
    if not any(texts):
        writer.delete(table, key)
        return
    bits = (len(texts) - 1).bit_length()
    packed = _pack_codes((is_used.cumsum() - 1)[codes], bits)
    writer.put(table, key, _HEAD.pack(now_ms, bits) + packed + _BETWEEN_TEXTS.join(texts))
    writer.put(table, _TIME_KEY.pack(_BY_TIME, now_ms, key), b"")


def _parts(page: bytes) -> tuple[int, bytes, list[bytes]]:
    _, bits = _HEAD.unpack_from(page)
    texts_at = _HEAD.size + PAGE_IDS * bits // 8
    return bits, page[_HEAD.size : texts_at], page[texts_at:].split(_BETWEEN_TEXTS)


def _unpack_codes(packed: bytes, bits: int) -> Ints:
    matrix = np.unpackbits(np.frombuffer(packed, np.uint8), bitorder="little").reshape(PAGE_IDS, bits)
    return arrays.ints(matrix @ (1 << arrays.id_range(0, bits)))


def _pack_codes(codes: Ints, bits: int) -> bytes:
    return np.packbits(codes[:, None] >> arrays.id_range(0, bits) & 1, bitorder="little").tobytes()


def has_old(writer: Writer, now_ms: int) -> bool:
    return any(_old_keys(writer, now_ms, 0))


def forget_old(writer: Writer, now_ms: int, limit: int, *, at_least: int = 0) -> None:
    """Deletes up to `limit` expired pages. The oldest `at_least` count as expired."""
    for key in list(islice(_old_keys(writer, now_ms, at_least), limit)):
        writer.delete_many(writer.tables.tombstones, [_TIME_KEY.unpack(key)[2], key])


def _old_keys(writer: Writer, now_ms: int, at_least: int) -> Iterator[bytes]:
    cursor = writer.cursor(writer.tables.tombstones)
    if cursor.set_range(_BY_TIME):
        surplus = max(at_least, writer.entries(writer.tables.tombstones) // 2 - MAX_PAGES)
        for at, key in enumerate(cursor.iternext(values=False)):
            if at >= surplus and _TIME_KEY.unpack(key)[1] + KEPT_MS > now_ms:
                return
            yield key
