"""An interval of whole days keeps its local time when an update of the zone data changes the offset of its start."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta, timezone
from typing import Any
from unittest import mock

import pytest

from raftsched.client import App, EnsureOutcome, JobSpec
from raftsched.model import zones
from raftsched.testing import LocalCluster

ZONE, NOW = "America/Vancouver", datetime(2040, 1, 1, tzinfo=UTC)

app = App()


@app.task(name="bins")
def bins() -> None: ...


def forget_zones() -> None:
    for cached in (zones.zone, zones.offset_periods, zones.database_version):
        cached.cache_clear()


@contextmanager
def zone_data(release: bytes, hours_behind: int) -> Iterator[None]:
    """Installs a release of the zone data in which ZONE is this many hours behind UTC."""
    read = zones._read
    files = {"tzdata.zi": b"# version " + release, "Vancouver": read("zoneinfo", f"Etc/GMT+{hours_behind}")}
    try:
        with mock.patch.object(zones, "_read", lambda *path: files.get(path[-1]) or read(*path)):
            forget_zones()
            yield
    finally:
        forget_zones()


def at_nine(day: int, hours_behind: int) -> datetime:
    return datetime(2040, 1, day, 9, tzinfo=timezone(timedelta(hours=-hours_behind)))


@pytest.mark.parametrize("after", [7, 9])
@pytest.mark.parametrize("then", ["nothing", "the same save", "a save with the new data", "an update"])
def test_an_interval_keeps_its_local_time(after: int, then: str) -> None:
    def save(hours_behind: int) -> EnsureOutcome:
        timing: Any = {"every": timedelta(days=14), "time_zone": ZONE, "start": at_nine(3, hours_behind)}
        bins.recurring("named", **timing).schedule()
        return cluster.client.apply([JobSpec("bins", name="plain", **timing)])[0].outcome

    with LocalCluster(app, now=NOW) as cluster:
        with zone_data(b"2039a", 8):
            save(8)
        with zone_data(b"2039b", after):
            cluster.advance(timedelta(hours=1))
            if then == "the same save":
                assert save(8) is EnsureOutcome.UNCHANGED
            elif then == "a save with the new data":
                save(after)
            elif then == "an update":
                cluster.client.update("plain", end=NOW + timedelta(days=100))
            assert cluster.client.get("plain").start == at_nine(3, after)
            times = [one.time for one in cluster.advance(timedelta(days=20))]
    assert times == [at_nine(day, after) for day in (3, 3, 17, 17)]
