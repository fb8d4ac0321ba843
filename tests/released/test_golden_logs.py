"""Today's code comes to the digests of every release, on the entries that the release applied."""

from contextlib import suppress

import pytest
from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.state import machine
from raftsched.store.environment import TABLE_NAMES
from tests.released.golden import difference
from tests.released.releases import RELEASES, Released


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_golden_logs_give_their_digests(release: Released) -> None:
    differences = list(filter(None, map(difference, release.golden_logs())))
    assert not differences, "a change is not behind its level:\n" + "\n".join(differences[:20])


def test_golden_logs_hold_every_command_and_table_of_level_1() -> None:
    commands, tables, seeds = set(), set(), 0
    for log in RELEASES[0].golden_logs():
        tables.update(log.tables)
        seeds += log.name.startswith("tests/sim/")
        for entry in log.entries:
            # Some entries are malformed on purpose.
            with suppress(DecodeError):
                serialized = command_pb2.Entry.FromString(entry).commands
                commands |= {command_pb2.Command.FromString(command).WhichOneof("op") for command in serialized}
    assert machine._APPLY.keys() - commands == {"set_level"}
    assert tables == set(TABLE_NAMES[: TABLE_NAMES.index("meta") + 1])
    assert seeds >= 5


def test_a_change_without_a_gate_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    pause = machine._APPLY["pause_job"]
    monkeypatch.setitem(
        machine._APPLY, "pause_job", lambda context, command: pause(context, command_pb2.PauseJob(job=command.job))
    )
    assert any(difference(log) for log in RELEASES[0].golden_logs() if "test_pause" in log.name)
