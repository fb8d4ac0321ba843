"""Level 6's circuits and handlers' baselines, which state/earlier/paces/circuits.py explains."""

import struct
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import NamedTuple

# meta: META_CIRCUIT | slot i128 -> the fields of Circuit, i64 each; then those of each SetAside, u64 each
META_CIRCUIT = b"circuit/"
# meta: META_BASELINE | the handler's slot i128 -> the fields of Baseline, i64 each
META_BASELINE = b"baseline/"
_SLOT_BYTES = 16


def key_of(prefix: bytes, slot: int) -> bytes:
    return prefix + slot.to_bytes(_SLOT_BYTES, signed=True)


def slot_of(key: bytes) -> int:
    return int.from_bytes(key[-_SLOT_BYTES:], signed=True)


@dataclass(slots=True)
class Baseline:
    """How fast a handler runs while it succeeds."""

    # Recent successes in thousandths, and the time during which any of them was leased. Both decay together.
    work: int = 0
    busy_ms: int = 0
    # The number of successes ever: those that no circuit has slowed, and the others.
    successes: int = 0
    slowed_successes: int = 0
    # How many of them all had failed before, and the sum of those failures.
    retried: int = 0
    retries: int = 0
    # The failures that have passed as usual since the latest slowed or retried success.
    excused: int = 0
    # The latest success: its time, its session, its namespace's id, and the time from its lease to its report.
    at_ms: int = 0
    session: int = 0
    namespace: int = 0
    run_ms: int = 0
    # A moving average of `run_ms`.
    mean_run_ms: int = 0
    # The most executions that were leased at a failure. With a measured rate, only the latest onset of failures counts.
    most_leased: int = 0

    def pack(self) -> bytes:
        return BASELINE.pack(*_baseline_values(self))


class SetAside(NamedTuple):
    """A failed probe whose backoff was extended, so that others get its concurrency key."""

    execution: int
    token: int
    usual_delay_ms: int


@dataclass(slots=True)
class Circuit:
    """The recent failures under one slot, and the token bucket that they may have imposed on it."""

    # Rises with each failure and falls with each success. The circuit is removed at 0.
    score: int = 0
    # The failures since the last success, and the time of the first of them.
    streak: int = 0
    streak_ms: int = 0
    # The time of the latest failure.
    failed_ms: int = 0
    # All counted failures, and two majority votes among them (Boyer and Moore): each has a candidate and its lead.
    failures: int = 0
    session: int = 0
    session_lead: int = 0
    tenant: int = 0
    tenant_lead: int = 0
    # The token bucket, in the units of LimitRow. The rate is 0 until the circuit trips.
    rate: int = 0
    content: int = 0
    at_ms: int = 0
    # The fencing token at which the circuit last tripped or opened. Earlier leases prove no recovery.
    token: int = 0
    # When the breaker opened; 0 while it is closed.
    opened_ms: int = 0
    # The probes that have failed since the breaker opened. It decides which execution is the next probe.
    probe_turn: int = 0
    # The new executions that have failed as probes, since the breaker opened or a probe succeeded.
    probes: int = 0
    # 1 if the breaker has stayed open after a success, because its probes had confirmed an outage.
    is_confirmed: int = 0
    # How often in a row the breaker has closed without that.
    false_alarms: int = 0
    # How long the slower of the recent failures took.
    failing_ms: int = 0
    # The probes that were set aside since the last success, oldest first.
    set_aside: tuple[SetAside, ...] = ()

    @classmethod
    def unpack(cls, value: bytes) -> "Circuit":
        circuit = cls(*_CIRCUIT.unpack_from(value))
        circuit.set_aside = tuple(map(SetAside._make, _SET_ASIDE.iter_unpack(value[_CIRCUIT.size :])))
        return circuit

    @property
    def burst(self) -> int:
        return max(1, self.rate // 1000)

    def pack(self) -> bytes:
        return _CIRCUIT.pack(*_circuit_values(self)) + b"".join([_SET_ASIDE.pack(*one) for one in self.set_aside])


_SET_ASIDE = struct.Struct(">3Q")
_NUMBERS = [[one.name for one in fields(row) if one.type is int] for row in (Baseline, Circuit)]
BASELINE, _CIRCUIT = (struct.Struct(f">{len(names)}q") for names in _NUMBERS)
_baseline_values, _circuit_values = (attrgetter(*names) for names in _NUMBERS)
