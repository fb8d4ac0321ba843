"""`salvage` and `erase` keep all confirmed work in the directories of nodes that were killed, of every release."""

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.raft.log import RaftLog
from raftsched.store.environment import Store
from tests.cluster.commands import command
from tests.cluster.runbooks import files_in
from tests.released.releases import RELEASES, Released
from tests.released.tails import Confirmed


def salvage(directory: Path, *options: object) -> Any:
    (backup := directory.parent / "backup").unlink(missing_ok=True)
    return command("salvage", backup, "--data", directory, "--json", *options).document


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_the_longest_log_of_a_majority_gives_every_confirmed_job(release: Released, tmp_path: Path) -> None:
    confirmed, root = Confirmed(**release.document("confirmed")), release.extract("tails", tmp_path)
    reports = {}
    for directory in (root / f"node-{number}" for number in confirmed.stopped[:2]):
        before = files_in(directory)
        reports[directory] = salvage(directory)
        assert files_in(directory) == before
    directory, report = max(reports.items(), key=lambda item: (item[1]["last_term"], item[1]["last_index"]))
    assert report["commit_index"] < report["index"]
    assert (report["stored_jobs"], report["missing"]) == (len(confirmed.jobs), [])
    command("erase", "--data", directory)
    assert salvage(directory)["digest"] == report["digest"]
    restored = command("restore", root / "backup", "--data", root / "new", "--id=1", "--cluster-id=new", "--json")
    assert restored.document["stored_jobs"] == len(confirmed.jobs)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return RELEASES[-1].extract("tails", tmp_path) / f"node-{RELEASES[-1].document('confirmed')['stopped'][1]}"


def test_a_backup_ends_before_a_chosen_or_corrupt_entry(directory: Path) -> None:
    last = salvage(directory)["index"]
    chosen = salvage(directory, "--before", last)
    assert [(entry["index"], entry["is_known_committed"]) for entry in chosen["missing"]] == [(last, False)]
    with closing(RaftLog(directory / "log")) as log:
        entry = log.entry(last).command
    data = directory / "log" / "data.mdb"
    data.write_bytes(data.read_bytes().replace(entry, entry[::-1]))
    corrupt = salvage(directory)
    assert (corrupt["digest"], corrupt["missing"][0]["commands"]) == (chosen["digest"], {"unreadable": 1})
    assert "checksum" in corrupt["failure"]
    refusal = command("salvage", directory / "early", "--data", directory, "--before=1", exit_code=2)
    assert "must be above" in refusal.output


def test_a_repaired_node_gives_no_backup_and_keeps_what_was_set_aside(directory: Path) -> None:
    command("erase", "--data", directory)
    aside = Path(command("repair", "--data", directory, "--json").document["folder"])
    Store(directory / "state").close()
    assert "waiting for a snapshot" in command("salvage", "-", "--data", directory, exit_code=1).output
    assert "may still be needed" in command("erase", "--data", directory, exit_code=1).output
    assert (aside / "state" / "data.mdb").exists()
