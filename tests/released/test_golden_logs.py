"""The current code computes the same digests as every earlier release, from the entries that the release applied."""

from collections.abc import Iterable
from contextlib import suppress

import pytest
from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import table
from raftsched.state.earlier.commands import UP_TO_LEVEL, commands_at
from raftsched.store.environment import TABLE_NAMES
from tests.released.golden import Log, difference
from tests.released.releases import FIRST, RELEASES, Released, default_logs

LAST_TABLE_OF_LEVEL = {1: "meta", 2: "mixed_runs", 3: "progress", 4: "buckets", 5: "execution_values"}
# On a busy machine, all logs of a release would exceed the time limit of one test.
PARTS = 4


def require_same_digests(logs: Iterable[Log]) -> None:
    differences = list(filter(None, map(difference, logs)))
    assert not differences, "a change is not behind its level:\n" + "\n".join(differences[:20])


@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_golden_logs_give_their_digests(release: Released, part: int) -> None:
    require_same_digests(default_logs(release)[part::PARTS])


@pytest.mark.soak
@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_the_other_golden_logs_give_their_digests(release: Released) -> None:
    replayed_by_default = default_logs(release)
    require_same_digests(log for log in release.golden_logs() if log not in replayed_by_default)


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_golden_logs_hold_every_command_and_table_of_their_level(release: Released) -> None:
    commands, tables, seeds = set(), set(), 0
    for log in default_logs(release):
        tables.update(log.tables)
        seeds += log.name.startswith("tests/sim/")
        for entry in log.entries:
            # Some entries are malformed on purpose.
            with suppress(DecodeError):
                serialized = command_pb2.Entry.FromString(entry).commands
                commands |= {command_pb2.Command.FromString(command).WhichOneof("op") for command in serialized}
    known = set(commands_at(release.level).functions)
    assert known - commands == ({"set_level"} if release == FIRST else set())
    assert tables == set(TABLE_NAMES[: TABLE_NAMES.index(LAST_TABLE_OF_LEVEL[release.level]) + 1])
    assert seeds >= 5


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_a_change_at_a_released_level_is_noticed(release: Released, monkeypatch: pytest.MonkeyPatch) -> None:
    pause = table.APPLY["pause_job"]
    monkeypatch.setitem(
        UP_TO_LEVEL[release.level],
        "pause_job",
        lambda context, command: pause(context, command_pb2.PauseJob(job=command.job)),
    )
    assert any(difference(log) for log in default_logs(release) if "test_pause" in log.name)
