"""Scales down the numbers of circuits, so that a few failures pace a handler, open a breaker or eject a worker."""

from contextlib import AbstractContextManager
from unittest import mock

from raftsched.internal.v1.command_pb2 import CircuitSettings
from raftsched.model import circuit_settings


def changed_settings(**numbers: int) -> CircuitSettings:
    settings = CircuitSettings()
    settings.CopyFrom(circuit_settings.CURRENT)
    settings.MergeFrom(CircuitSettings(**numbers))
    return settings


def short_streaks() -> AbstractContextManager[object]:
    """Leaders send these numbers. Levels up to 6 ignore them, so an old release can still replay their entries."""
    # Some handlers never succeed. Their jobs end under an open breaker only once it has stopped sparing them.
    settings = changed_settings(
        handler_streak=3, breaker_jobs=2, worker_streak=2, proving_probes=1, false_alarm_ms=10_000, sparing_ms=10_000
    )
    return mock.patch.object(circuit_settings, "CURRENT", settings)
