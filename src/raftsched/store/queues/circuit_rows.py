"""The rows of circuits, in the table `meta`. state/rules/circuits/ has the rules.

    META_WORK_CIRCUIT | slot i160 -> a Circuit
    META_WORKER_CIRCUIT | session u64 | hash of the pool's names -> those names, each followed by 0xFF; then a Circuit

A Circuit is stored as its numbers, i64 each, then the number of its `jobs`, its `jobs` and its `sources`.
"""

import hashlib
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from functools import lru_cache
from operator import attrgetter
from typing import NamedTuple

from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.id_columns import pack_ids, unpack_ids
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_WORK_CIRCUIT, META_WORKER_CIRCUIT
from raftsched.store.queues.limit_rows import EXECUTION
from raftsched.store.writer import Writer

_SLOT_BYTES = 20
# UTF-8 never uses this byte.
_END = b"\xff"


class HandlerPool(NamedTuple):
    """Names the workers that serve a queue and have a handler."""

    queue: str
    handler: str


@dataclass(slots=True)
class Circuit:
    """A streak of failures, and its consequences. The rules change it in place, and then store it.

    Invariant: `rate` and `opened_ms` are both 0 while the circuit is closed, and both positive while it is open.
    """

    # The attempts that have failed in a row, and when the first of them started.
    streak: int = 0
    began_ms: int = 0
    # The execution that has failed last, and how long the slower of the recent failures took.
    execution: int = 0
    failing_ms: int = 0
    # The most executions of the handler that were leased at a failure. Autoscalers keep that many slots.
    most_leased: int = 0
    # When the row is removed, unless a further attempt fails.
    expires_ms: int = 0

    opened_ms: int = 0
    # The token bucket of the probes, in the units of LimitRow.
    rate: int = 0
    content: int = 0
    at_ms: int = 0
    # The number of probes so far, which decides where the next one comes from (state/scheduler/probes.py).
    turn: int = 0
    # 1 once an open circuit has *escalated*, after which it lasts longer without a failure. Read it as `is_breaker` for
    # the circuit of some work, and as `is_proven` for that of a worker.
    escalated: int = 0

    # Only for a worker: how many more successes in a row the other workers must have, and the probes that have failed
    # after such a series.
    awaited_successes: int = 0
    proofs: int = 0

    # How often in a row the circuit has closed without having been proven right. That counts until `wary_until_ms`.
    false_alarms: int = 0
    wary_until_ms: int = 0
    # How many more successes would prove the latest opening right. They must have started before `trial_end_ms`, when
    # the first attempt that failed after the closing started; 0 until then.
    trial_successes: int = 0
    trial_end_ms: int = 0

    # The latest different jobs of the streak, oldest first.
    jobs: tuple[int, ...] = ()
    # Likewise its sources, each a `source_of` a tenant and a concurrency key.
    sources: tuple[int, ...] = ()

    @property
    def is_breaker(self) -> bool:
        """Whether the circuit of some work is open as a circuit breaker, and not merely as a pace."""
        return self.escalated != 0

    @property
    def is_proven(self) -> bool:
        """Whether the worker of this circuit is known to be broken."""
        return self.escalated != 0

    @property
    def burst(self) -> int:
        """Time alone saves up one probe, or completes a partial one. Further ones have been granted, and stay."""
        return max(1, -(-self.content // EXECUTION))

    @property
    def earliest_lease_ms(self) -> int:
        """When an ejected worker's next probe is due beside a backlog."""
        return self.at_ms - (self.content - EXECUTION) // self.rate

    @property
    def spaced_probe_ms(self) -> int | None:
        """When that probe is due without a backlog; None while it waits for successes of the other workers."""
        return None if self.awaited_successes else self.earliest_lease_ms

    @classmethod
    def unpack(cls, value: bytes) -> "Circuit":
        circuit = cls(*_NUMBERS.unpack_from(value))
        count, *listed = unpack_ids(value[_NUMBERS.size :])
        circuit.jobs, circuit.sources = tuple(listed[:count]), tuple(listed[count:])
        return circuit

    def pack(self) -> bytes:
        return _NUMBERS.pack(*_numbers_of(self)) + pack_ids((len(self.jobs), *self.jobs, *self.sources))


_NAMES = [one.name for one in fields(Circuit) if one.type is int]
_NUMBERS, _numbers_of = struct.Struct(f">{len(_NAMES)}q"), attrgetter(*_NAMES)


def source_of(tenant: int, concurrency_key: int) -> int:
    return tenant << 32 | concurrency_key


def work_key(slot: int) -> bytes:
    return META_WORK_CIRCUIT + slot.to_bytes(_SLOT_BYTES, signed=True)


def read_of_work(writer: Writer) -> Iterator[tuple[int, Circuit]]:
    """Yields (slot, circuit)."""
    for key, value in with_prefix(writer, writer.tables.meta, META_WORK_CIRCUIT):
        yield int.from_bytes(key[-_SLOT_BYTES:], signed=True), Circuit.unpack(value)


def read_of_workers(reader: View | Writer, only_session: int = 0) -> Iterator[tuple[int, HandlerPool, Circuit]]:
    """Yields (session, pool, circuit) in order of session."""
    prefix = META_WORKER_CIRCUIT + (keys.pack_id(only_session) if only_session else b"")
    for key, value in with_prefix(reader, reader.tables.meta, prefix):
        queue, handler, body = value.split(_END, 2)
        session = keys.unpack_id(key.removeprefix(META_WORKER_CIRCUIT)[: keys.ID_BYTES])
        yield session, HandlerPool(queue.decode(), handler.decode()), Circuit.unpack(body)


def write_of_workers(writer: Writer, by_place: Mapping[tuple[int, HandlerPool], Circuit | None]) -> None:
    """Stores circuits by session and pool. None deletes one."""
    written, deleted = {}, []
    for (session, pool), circuit in by_place.items():
        names, digest = _encoded(pool)
        key = META_WORKER_CIRCUIT + keys.pack_id(session) + digest
        if circuit:
            written[key] = names + circuit.pack()
        else:
            deleted.append(key)
    if written:
        writer.put_each(writer.tables.meta, [*written], [*written.values()])
    if deleted:
        writer.delete_each(writer.tables.meta, deleted)


@lru_cache(maxsize=1_024)
def _encoded(pool: HandlerPool) -> tuple[bytes, bytes]:
    names = pool.queue.encode() + _END + pool.handler.encode() + _END
    return names, hashlib.blake2b(names, digest_size=16).digest()
