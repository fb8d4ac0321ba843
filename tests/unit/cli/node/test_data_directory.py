"""A data directory is locked by one process, and belongs to one node."""

import multiprocessing
from multiprocessing.synchronize import Event
from pathlib import Path

import pytest

from raftsched.cli.node.data_directory import claimed
from raftsched.cli.printing.exit_codes import Failure
from raftsched.node import identity
from tests.waiting import DEADLINE_S


def test_a_directory_is_made_for_its_owner_only(tmp_path: Path) -> None:
    with claimed(tmp_path / "new" / "data", 1, "c"):
        pass
    assert (tmp_path / "new" / "data").stat().st_mode & 0o777 == 0o700


def test_the_same_node_can_reopen_its_directory(tmp_path: Path) -> None:
    for _ in range(2):
        with claimed(tmp_path, 1, "c"):
            pass


def hold(directory: Path, held: Event, let_go: Event) -> None:
    with claimed(directory, 1, "c"):
        held.set()
        let_go.wait(DEADLINE_S)


def test_a_directory_in_use_is_refused_until_the_other_process_ends(tmp_path: Path) -> None:
    spawn = multiprocessing.get_context("spawn")
    held, let_go = spawn.Event(), spawn.Event()
    holder = spawn.Process(target=hold, args=(tmp_path, held, let_go))
    holder.start()
    assert held.wait(DEADLINE_S)
    with pytest.raises(Failure, match="another process uses the data directory"), claimed(tmp_path, 1, "c"):
        pass
    holder.kill()
    holder.join()
    with claimed(tmp_path, 1, "c"):
        pass


@pytest.mark.parametrize(("node_id", "cluster_id"), [(2, "c"), (1, "d")])
def test_another_nodes_directory_is_refused(tmp_path: Path, node_id: int, cluster_id: str) -> None:
    with claimed(tmp_path, 1, "c"):
        pass
    with (
        pytest.raises(Failure, match="belongs to node 1 of cluster 'c'") as refused,
        claimed(tmp_path, node_id, cluster_id),
    ):
        pass
    # A node that ran on another node's log would have forgotten its own votes and the entries that it acknowledged.
    assert identity.NAME not in refused.value.advice
    (tmp_path / identity.NAME).unlink()
    with claimed(tmp_path, node_id, cluster_id):
        pass


def test_a_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(Failure, match="cannot be used"), claimed(tmp_path / "file" / "data", 1, "c"):
        pass


@pytest.mark.parametrize("name", ["log", "state"])
def test_data_without_an_identity_file_is_not_adopted(name: str, tmp_path: Path) -> None:
    """For example, the log or state was copied from another node's directory without the identity file."""
    (tmp_path / name).mkdir()
    with pytest.raises(Failure, match=f"holds a {name}, but no node.json") as refused, claimed(tmp_path, 1, "c"):
        pass
    (tmp_path / identity.NAME).write_text(refused.value.advice.partition("node.json: ")[2])
    with claimed(tmp_path, 1, "c"):
        pass


@pytest.mark.parametrize("text", ["{", "", "null"])
def test_a_corrupt_identity_file_is_reported(text: str, tmp_path: Path) -> None:
    (tmp_path / identity.NAME).write_text(text)
    with pytest.raises(Failure, match="is corrupt") as refused, claimed(tmp_path, 1, "c"):
        pass
    assert '{"cluster_id": "c", "node_id": 1}' in refused.value.advice
