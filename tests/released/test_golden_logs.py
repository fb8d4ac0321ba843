"""The current code computes the same digests as every earlier release, from the entries that the release applied."""

from contextlib import suppress

import pytest
from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import table
from raftsched.store.environment import TABLE_NAMES
from tests.released.golden import difference
from tests.released.releases import FIRST, RELEASES, Released

LAST_TABLE_OF_LEVEL = {1: "meta", 2: "mixed_runs", 3: "progress"}


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_golden_logs_give_their_digests(release: Released) -> None:
    differences = list(filter(None, map(difference, release.golden_logs())))
    assert not differences, "a change is not behind its level:\n" + "\n".join(differences[:20])


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_golden_logs_hold_every_command_and_table_of_their_level(release: Released) -> None:
    commands, tables, seeds = set(), set(), 0
    for log in release.golden_logs():
        tables.update(log.tables)
        seeds += log.name.startswith("tests/sim/")
        for entry in log.entries:
            # Some entries are malformed on purpose.
            with suppress(DecodeError):
                serialized = command_pb2.Entry.FromString(entry).commands
                commands |= {command_pb2.Command.FromString(command).WhichOneof("op") for command in serialized}
    known = set(table._APPLY).union(*(table._APPLY_FROM_LEVEL[level] for level in range(2, release.level + 1)))
    assert known - commands == ({"set_level"} if release == FIRST else set())
    assert tables == set(TABLE_NAMES[: TABLE_NAMES.index(LAST_TABLE_OF_LEVEL[release.level]) + 1])
    assert seeds >= 5


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_a_change_at_a_released_level_is_noticed(release: Released, monkeypatch: pytest.MonkeyPatch) -> None:
    pause = table._APPLY["pause_job"]
    monkeypatch.setitem(
        table._APPLY_FROM_LEVEL.get(release.level, table._APPLY),
        "pause_job",
        lambda context, command: pause(context, command_pb2.PauseJob(job=command.job)),
    )
    assert any(difference(log) for log in release.golden_logs() if "test_pause" in log.name)
