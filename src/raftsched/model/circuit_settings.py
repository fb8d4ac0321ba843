"""The numbers by which circuits open, probe and close. `CircuitSettings` in command.proto explains each of them.

The state machine uses the numbers that the latest leader has sent, so replicas agree on them whatever their releases.
"""

from raftsched.internal.v1.command_pb2 import CircuitSettings
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS, HOUR_MS

# These hold until a leader has sent others. Replicas must agree on them, so they must never change.
INITIAL = CircuitSettings(
    handler_streak=100,
    breaker_jobs=25,
    worker_streak=5,
    success_weight=4,
    handler_probe_ms=1_000,
    breaker_probe_ms=5_000,
    worker_probe_ms=2_000,
    broken_worker_probe_ms=30_000,
    survival_factor=4,
    least_survival_ms=3_000,
    probes_per_survivor=4,
    proving_probes=3,
    proving_successes=10,
    false_alarm_factor=4,
    false_alarm_ms=60_000,
    idle_ms=600_000,
    proven_idle_ms=HOUR_MS,
    sparing_ms=DAY_MS,
)
# What this release sends as leader. To tune a number, change it in a copy here.
CURRENT = INITIAL

# A circuit's row lists this many jobs at most.
_MOST_BREAKER_JOBS = 1_000


def check(settings: CircuitSettings) -> None:
    """Raises InvalidField."""
    for field in CircuitSettings.DESCRIPTOR.fields:
        most = _MOST_BREAKER_JOBS if field.name == "breaker_jobs" else 10 * DAY_MS
        if not 1 <= getattr(settings, field.name) <= most:
            raise InvalidField(f"must be 1–{most:,}", field=f"circuit_settings.{field.name}")
