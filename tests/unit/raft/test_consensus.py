"""Consensus really runs on pysyncobj, and only one file uses its private names. A changed library must fail here."""

import hashlib
import inspect
import re
from contextlib import closing, suppress
from pathlib import Path
from unittest import mock

import pytest
from pysyncobj import SyncObj, syncobj
from pysyncobj.monotonic import monotonic

import raftsched
from raftsched.model.errors import ImpossibleState
from raftsched.raft import consensus
from raftsched.raft.consensus import Consensus
from raftsched.raft.entries import MEMBERSHIP, NO_OP, REGULAR
from raftsched.raft.replica import Replica
from tests.unit.raft.chaos import Chaos
from tests.unit.raft.solo import Solo, entry
from tests.unit.raft.stock import Stock
from tests.unit.raft.support import SimCluster

# If the library's source has changed, review it against docs/consensus.md before updating this digest.
SOURCE_DIGEST = "e8bdf06797085d73"
AT_EVERY_ENTRY = ("_onTick", "_SyncObj__onMessageReceived", "_SyncObj__sendAppendEntries")
WORKERS = (*AT_EVERY_ENTRY, "_SyncObj__onBecomeLeader")


def commits_more(cluster: SimCluster) -> bool:
    before = max(node.live.commit_index for node in cluster.up())
    # A node fails when the library does not produce an expected message. Without the library's timers, it would spin.
    with suppress(ImpossibleState), mock.patch.object(Replica, "_seconds_to_wait", return_value=0.2):
        for _ in range(8):
            cluster.nodes[1].live.propose(b"x", 1)
            cluster.run(0.5)
    return max(node.live.commit_index for node in cluster.up()) > before


@pytest.mark.parametrize("name", WORKERS)
@pytest.mark.parametrize("is_enabled", [True, False])
def test_a_new_cluster_commits_only_with_the_librarys_function(tmp_path: Path, name: str, is_enabled: bool) -> None:
    original = getattr(SyncObj, name) if is_enabled else None
    with (
        mock.patch.object(SyncObj, name, autospec=True, side_effect=original) as function,
        closing(SimCluster(tmp_path, nodes=3, seed=1)) as cluster,
    ):
        assert commits_more(cluster) == is_enabled
        assert function.called


@pytest.mark.parametrize("name", WORKERS)
def test_a_running_cluster_stops_committing_without_the_librarys_function(tmp_path: Path, name: str) -> None:
    with closing(SimCluster(tmp_path, nodes=3, seed=1)) as cluster:
        assert commits_more(cluster)
        if name not in AT_EVERY_ENTRY:
            cluster.leader().live.step_down()
        with mock.patch.object(SyncObj, name):
            assert not commits_more(cluster)


def test_the_library_is_the_one_whose_source_was_read() -> None:
    assert hashlib.sha256(inspect.getsource(syncobj).encode()).hexdigest()[:16] == SOURCE_DIGEST


def test_every_private_name_in_use_exists_in_the_library() -> None:
    assert set(re.findall(r"_SyncObj__\w+", inspect.getsource(consensus))) <= set(dir(Stock()))


@pytest.mark.suite("long")
def test_one_subclass_in_one_file_knows_the_private_names() -> None:
    sources = Path(raftsched.__file__).parent.rglob("*.py")
    assert [path.name for path in sources if re.search(r"SyncObj|\bsyncobj", path.read_text())] == ["consensus.py"]
    assert (Consensus.__bases__, Replica.__bases__) == ((SyncObj,), (object,))


def test_kinds_of_entries_have_the_librarys_numbers() -> None:
    kinds = syncobj._COMMAND_TYPE
    assert bytes([kinds.REGULAR, kinds.NO_OP, kinds.MEMBERSHIP]) == REGULAR + NO_OP + MEMBERSHIP


@pytest.mark.suite("long")
def test_the_library_pickles_nothing_under_faults(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    with (
        mock.patch.object(syncobj, "pickle") as pickle,
        closing(SimCluster(tmp_path, nodes=3, seed=1, log_keep_entries=1, append_max_bytes=10)) as cluster,
    ):
        Chaos(cluster, ("leader", "start")).run(steps=8)
        # An empty disk needs a snapshot, whatever the faults were.
        Chaos(cluster, ("wipe",)).run(steps=1)
    assert "installed snapshot" in caplog.messages
    assert not pickle.mock_calls


def test_other_users_of_the_library_keep_the_real_clock(tmp_path: Path) -> None:
    with closing(Solo(tmp_path)) as solo:
        solo.tick()
        assert monotonic() <= syncobj.monotonicTime() <= monotonic()


def test_the_journal_begins_with_the_logs_base(tmp_path: Path) -> None:
    with closing(Solo(tmp_path)) as solo:
        journal = solo.replica._journal
        assert (len(journal), journal[0][1:3], journal[-1][1:3]) == (1, (0, 0), (0, 0))
        solo.append(term=2, prev=0, prev_term=0, entries=[(term, entry()) for term in (1, 1, 2, 2, 2)], commit=3)
        solo.log.compact_to(2)
        journal.deleteEntriesFrom(3)
        assert (len(journal), journal[0][1:3], journal[-1][1:3]) == (3, (2, 1), (4, 2))
        assert [found[:3] for found in journal.batch(3, 9)] == [(entry(), 3, 2), (entry(), 4, 2)]
        journal.setCurrentTerm(3, 2)
        assert (journal.getCurrentTerm(), journal.getVotedForNodeId(), journal.getRaftCommitIndex()) == (3, 2, 3)
