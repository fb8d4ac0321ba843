"""The archive and the live machine compute the same digests as every earlier release, from that release's entries."""

from collections.abc import Iterable
from contextlib import suppress

import pytest
from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.node.conversion.archive import sealed_module
from raftsched.state.commands import table
from raftsched.store.environment import TABLE_NAMES
from tests.released.golden import Log, difference
from tests.released.releases import FIRST, PREVIOUS, RELEASES, Released, covering_logs

LAST_TABLE_OF_LEVEL = {
    1: "meta",
    2: "mixed_runs",
    3: "progress",
    4: "buckets",
    5: "execution_values",
    6: "key_sets",
    7: "key_sets",
    8: "key_sets",
    9: "key_sets",
}
# Only the levels below the lowest put rows into these tables, so a cluster that begins above it never has any.
SEALED_TABLES = {"names", "ready", "executions", "execution_columns", "results", "suspects"}
SEALED_TABLES.add("crew_turns")  # released name
# The previous release's level shares the most code with the open level, so the short run has its logs.
EACH_RELEASE = [pytest.param(one, marks=[pytest.mark.suite("short")] * (one == PREVIOUS)) for one in RELEASES]


def commands_in(log: Log) -> set[str | None]:
    commands = set()
    for entry in log.entries:
        # Some entries are malformed on purpose.
        with suppress(DecodeError):
            serialized = command_pb2.Entry.FromString(entry).commands
            commands |= {command_pb2.Command.FromString(command).WhichOneof("op") for command in serialized}
    return commands


def require_same_digests(logs: Iterable[Log]) -> None:
    differences = list(filter(None, map(difference, logs)))
    assert not differences, "a change is not behind its level:\n" + "\n".join(differences[:20])


@pytest.mark.parametrize("release", EACH_RELEASE, ids=str)
def test_golden_logs_give_their_digests(release: Released) -> None:
    require_same_digests(covering_logs(release))


@pytest.mark.soak
@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_the_other_golden_logs_give_their_digests(release: Released) -> None:
    replayed_in_ci = covering_logs(release)
    require_same_digests(log for log in release.golden_logs() if log not in replayed_in_ci)


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_golden_logs_hold_every_command_and_table_of_their_level(release: Released) -> None:
    commands, tables, seeds = set(), set(), 0
    for log in covering_logs(release):
        tables.update(log.tables)
        seeds += log.is_simulation
        commands |= commands_in(log)
    is_live = release.level >= levels.LOWEST
    known = set(
        table.APPLY if is_live else sealed_module("state.earlier.commands").commands_at(release.level).functions
    )
    known -= {name for name, level in table.FIRST_LEVELS.items() if level > release.level}
    assert known - commands == ({"set_level"} if release == FIRST else set())
    unused = SEALED_TABLES if release.level > levels.LOWEST else set()
    assert tables == set(TABLE_NAMES[: TABLE_NAMES.index(LAST_TABLE_OF_LEVEL[release.level]) + 1]) - unused
    assert seeds >= 5


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_a_change_at_a_released_level_is_noticed(release: Released, monkeypatch: pytest.MonkeyPatch) -> None:
    """The change is made in the machine that a node uses for the release's level."""
    functions = (table if release.level >= levels.LOWEST else sealed_module("state.commands.table")).APPLY
    pause = functions["pause_job"]
    monkeypatch.setitem(functions, "pause_job", lambda context, command: pause(context, type(command)(job=command.job)))
    shortest_first = sorted(covering_logs(release), key=lambda log: len(log.entries))
    assert any(difference(log) for log in shortest_first if "pause_job" in commands_in(log))
