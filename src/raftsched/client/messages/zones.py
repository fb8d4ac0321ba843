"""Reads a local time by the newer of the two time zone databases that a client has.

`ZoneInfo` prefers the operating system's database, whereas nodes use the `tzdata` package. A node derives the local
time of an interval from its start's instant, so an outdated offset would shift all of its ticks.
"""

import zoneinfo
from datetime import datetime
from functools import cache
from pathlib import Path


def by_newest_rules(moment: datetime) -> datetime:
    """Returns the same local time, in the `tzdata` package's version of its zone if that is newer."""
    name = moment.tzinfo.key if isinstance(moment.tzinfo, zoneinfo.ZoneInfo) else None
    zone = _newer_zone(name, zoneinfo.TZPATH) if name else None
    return moment.replace(tzinfo=zone) if zone else moment


@cache
def _newer_zone(name: str, system_path: tuple[str, ...]) -> zoneinfo.ZoneInfo | None:
    # The import is lazy, because it also loads tempfile, shutil and the compression modules.
    from importlib import resources, util

    system = next((Path(one) for one in system_path if Path(one, name).is_file()), None)
    if system is None or not util.find_spec("tzdata"):
        return None
    package = resources.files("tzdata") / "zoneinfo"
    packaged = package.joinpath(*name.split("/"))
    if not packaged.is_file() or _release((package / "tzdata.zi").read_bytes()) <= _system_release(system):
        return None
    with packaged.open("rb") as file:
        return zoneinfo.ZoneInfo.from_file(file, key=name)


def _system_release(directory: Path) -> bytes:
    """Returns b"" if the database does not say. macOS names its release in +VERSION."""
    files = [directory / name for name in ("tzdata.zi", "+VERSION")]
    return next((_release(file.read_bytes()) for file in files if file.is_file()), b"")


def _release(text: bytes) -> bytes:
    return text.partition(b"\n")[0].removeprefix(b"# version ").strip()
