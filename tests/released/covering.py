"""Chooses the golden logs that CI replays: `python -m tests.released.covering [VERSION...]` rewrites covering.json.

A change that lacks its gate alters a digest only in a log that runs the changed line at a released level. So for each
level, the chosen logs together run every line of the package that any candidate runs at that level. The archive counts
as part of the package. The candidates are one log of each scenario. The logs of simulations are always chosen, since
they also vary the order of commands.

With versions, only the logs of those releases are candidates, and the choices for the others stay.

The command takes several minutes, and needs Python 3.12 or newer for `sys.monitoring`.
"""

import json
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from types import CodeType

import raftsched
from tests.released.golden import Log, replayed
from tests.released.releases import COVERING, RELEASES, Released, scenario_logs

_PACKAGE = str(Path(raftsched.__file__).parent)
# The time of a replay is estimated in entries: its start counts as several, and so many bytes count as one more.
_START_ENTRIES, _ENTRY_BYTES = 10, 500


def lines_of(logs: Iterable[Log]) -> list[set[int]]:
    """Replays the logs, and returns the package's lines that each one runs. Each line has a number."""
    monitoring, found = sys.monitoring, list[set[int]]()
    numbers: dict[tuple[str, int], int] = {}

    def note(code: CodeType, line: int) -> object:
        if code.co_filename.startswith(_PACKAGE):
            found[-1].add(numbers.setdefault((code.co_filename, line), len(numbers)))
        # The interpreter reports this line no more, until `restart_events`.
        return monitoring.DISABLE

    monitoring.use_tool_id(monitoring.COVERAGE_ID, __name__)
    monitoring.register_callback(monitoring.COVERAGE_ID, monitoring.events.LINE, note)
    try:
        for log in logs:
            found.append(set())
            monitoring.set_events(monitoring.COVERAGE_ID, monitoring.events.LINE)
            monitoring.restart_events()
            replayed(log)
    finally:
        monitoring.set_events(monitoring.COVERAGE_ID, monitoring.events.NO_EVENTS)
        monitoring.free_tool_id(monitoring.COVERAGE_ID)
    return found


def cover(logs: Sequence[Log]) -> list[int]:
    """Returns the positions of the simulations, and of cheap logs that run all further lines: a greedy set cover."""
    lines, costs = (
        lines_of(logs),
        [_START_ENTRIES + len(log.entries) + sum(map(len, log.entries)) / _ENTRY_BYTES for log in logs],
    )
    chosen = [at for at, log in enumerate(logs) if log.is_simulation]
    missing = set().union(*lines).difference(*(lines[at] for at in chosen))
    gains = {at: own & missing for at, own in enumerate(lines)}
    while gains := {at: left for at, own in gains.items() if (left := own & missing)}:
        chosen.append(best := max(gains, key=lambda at: len(gains[at]) / costs[at]))
        missing -= gains[best]
    # Later choices may have made an earlier one redundant.
    runs = Counter(line for at in chosen for line in lines[at])
    for at in sorted(chosen, key=costs.__getitem__, reverse=True):
        if not logs[at].is_simulation and all(runs[line] > 1 for line in lines[at]):
            chosen.remove(at)
            runs.subtract(lines[at])
    return chosen


def adding_tables(release: Released, chosen: Iterable[int]) -> Iterator[int]:
    """Yields the positions of further logs, until the release's own logs have rows in each of its tables."""
    logs = scenario_logs(release)
    tables = {name for position in chosen for name in logs[position].tables}
    for position, log in logs.items():
        if not tables.issuperset(log.tables):
            tables.update(log.tables)
            yield position


def save(chosen: dict[Released, list[int]]) -> None:
    positions = json.loads(COVERING.read_text())
    positions |= {str(release): sorted([*own, *adding_tables(release, own)]) for release, own in chosen.items()}
    lines = [f'"{release}": {own}' for release, own in positions.items()]
    COVERING.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def main(versions: Sequence[str]) -> None:
    if sys.version_info < (3, 12):
        sys.exit("this needs Python 3.12 or newer; tests/released/README.md says how to get an environment with it")
    if unknown := set(versions) - set(map(str, RELEASES)):
        sys.exit(f"no release has the version {min(unknown)}; choose from {', '.join(map(str, RELEASES))}")
    releases = [release for release in RELEASES if not versions or str(release) in versions]
    by_level: dict[int, list[tuple[tuple[Released, int], Log]]] = {}
    for release in releases:
        for position, log in scenario_logs(release).items():
            # A simulation raises the level itself, so its log starts below the level that it exercises.
            level = release.level if log.is_simulation else log.level
            by_level.setdefault(level, []).append(((release, position), log))
    chosen: dict[Released, list[int]] = {release: [] for release in releases}
    for level, candidates in sorted(by_level.items()):
        keys = [candidates[at][0] for at in cover([log for _, log in candidates])]
        print(f"level {level}: {len(keys)} of {len(candidates)} logs", flush=True)
        for release, position in keys:
            chosen[release].append(position)
    save(chosen)


if __name__ == "__main__":
    main(sys.argv[1:])
