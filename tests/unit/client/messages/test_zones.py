"""The start of an interval keeps its local time if the operating system's zone data is outdated."""

import zoneinfo
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from importlib import resources
from pathlib import Path

import pytest

from raftsched.client import JobSpec
from raftsched.client.messages.convert_schedules import set_schedule
from raftsched.v1 import job_pb2

ZONE = "Asia/Tokyo"


@pytest.fixture
def system(tmp_path: Path) -> Iterator[Path]:
    """The system's database, in which Tokyo is at UTC+8 instead of UTC+9."""
    (tmp_path / "Asia").mkdir()
    (tmp_path / ZONE).write_bytes(resources.files("tzdata").joinpath("zoneinfo", "Asia", "Shanghai").read_bytes())
    before = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([tmp_path])
    yield tmp_path
    zoneinfo.reset_tzpath(before)


@pytest.mark.parametrize(
    ("file", "text", "utc_hour"),
    [
        ("tzdata.zi", "# version 2020a\n", 0),
        ("README", "names no release", 0),
        ("tzdata.zi", "# version 2099a\n", 1),
        ("+VERSION", "2099a\n", 1),
    ],
)
def test_a_start_is_read_by_the_newer_database(system: Path, file: str, text: str, utc_hour: int) -> None:
    (system / file).write_text(text)
    start = datetime(2090, 1, 3, 9, tzinfo=zoneinfo.ZoneInfo.no_cache(ZONE))
    spec = JobSpec("bins", every=timedelta(days=14), time_zone=ZONE, start=start)
    set_schedule(job := job_pb2.Job(), spec, is_needed=True)
    assert job.cron.start.ToDatetime(UTC) == datetime(2090, 1, 3, utc_hour, tzinfo=UTC)
