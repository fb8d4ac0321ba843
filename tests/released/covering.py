"""Chooses the golden logs that CI replays: `python -m tests.released.covering` rewrites covering.json.

A change that lacks its gate alters a digest only in a log that runs the changed line at a released level. So for each
level, the chosen logs together run every line of the package that any candidate runs at that level. The candidates are
one log of each scenario. The logs of simulations are always chosen, since they also vary the order of commands.

The command takes several minutes, and needs Python 3.12 or newer for `sys.monitoring`.
"""

import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import CodeType
from typing import TypeVar

import raftsched
from tests.released.golden import Log, replayed
from tests.released.releases import COVERING, RELEASES, Released, scenario_logs

T = TypeVar("T")
_PACKAGE = str(Path(raftsched.__file__).parent)


def adding_lines(candidates: Iterable[tuple[T, Log]]) -> Iterator[T]:
    """Replays the logs. Yields the key of each simulation, and of each log that runs a line that no earlier one ran."""
    monitoring, new_lines = sys.monitoring, []

    def note(code: CodeType, line: int) -> object:
        if code.co_filename.startswith(_PACKAGE):
            new_lines.append(line)
        # The interpreter reports this line no more, until `restart_events`.
        return monitoring.DISABLE

    monitoring.use_tool_id(monitoring.COVERAGE_ID, __name__)
    monitoring.register_callback(monitoring.COVERAGE_ID, monitoring.events.LINE, note)
    monitoring.set_events(monitoring.COVERAGE_ID, monitoring.events.LINE)
    monitoring.restart_events()
    try:
        for key, log in candidates:
            new_lines.clear()
            replayed(log)
            if new_lines or log.is_simulation:
                yield key
    finally:
        monitoring.set_events(monitoring.COVERAGE_ID, monitoring.events.NO_EVENTS)
        monitoring.free_tool_id(monitoring.COVERAGE_ID)


def adding_tables(release: Released, chosen: Iterable[int]) -> Iterator[int]:
    """Yields the positions of further logs, until the release's own logs have rows in each of its tables."""
    logs = scenario_logs(release)
    tables = {name for position in chosen for name in logs[position].tables}
    for position, log in logs.items():
        if not tables.issuperset(log.tables):
            tables.update(log.tables)
            yield position


def save(chosen: dict[Released, list[int]]) -> None:
    lines = [f'"{release}": {sorted([*own, *adding_tables(release, own)])}' for release, own in chosen.items()]
    COVERING.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def main() -> None:
    if sys.version_info < (3, 12):
        sys.exit("this needs Python 3.12 or newer; tests/released/README.md says how to get an environment with it")
    by_level: dict[int, list[tuple[tuple[Released, int], Log]]] = {}
    for release in RELEASES:
        for position, log in scenario_logs(release).items():
            # A simulation raises the level itself, so its log starts below the level that it exercises.
            level = release.level if log.is_simulation else log.level
            by_level.setdefault(level, []).append(((release, position), log))
    chosen: dict[Released, list[int]] = {release: [] for release in RELEASES}
    for level, candidates in sorted(by_level.items()):
        candidates.sort(key=lambda one: (not one[1].is_simulation, sum(map(len, one[1].entries))))
        keys = list(adding_lines(candidates))
        print(f"level {level}: {len(keys)} of {len(candidates)} logs", flush=True)
        for release, position in keys:
            chosen[release].append(position)
    save(chosen)


if __name__ == "__main__":
    main()
