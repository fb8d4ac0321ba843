"""A data directory is private, is locked by one process, and belongs to one node."""

import multiprocessing
import os
import stat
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


def modes(*paths: Path) -> list[int]:
    return [stat.S_IMODE(path.stat().st_mode) for path in paths]


def used_directory(directory: Path, mode: int) -> Path:
    """Gives the directory and its state this mode, as a umask or a Kubernetes volume's fsGroup would."""
    identity.write(directory, identity.Identity("c", 1))
    (directory / "state").mkdir()
    for one in (directory, directory / "state"):
        one.chmod(mode)
    return directory / "state"


def give_away(monkeypatch: pytest.MonkeyPatch, *foreign: Path) -> None:
    """Refuses to change these paths' modes, as for another owner. A real one would need root."""
    chmod = Path.chmod

    def refusing(path: Path, mode: int) -> None:
        if path in foreign:
            raise PermissionError
        chmod(path, mode)

    monkeypatch.setattr(Path, "chmod", refusing)


@pytest.mark.parametrize(("mode", "private"), [(0o755, 0o700), (0o777, 0o700), (0o2770, 0o2700)])
def test_a_directory_that_somebody_else_has_made_becomes_private(tmp_path: Path, mode: int, private: int) -> None:
    state = used_directory(tmp_path, mode)
    (tmp_path / "lost+found").mkdir()
    with claimed(tmp_path, 1, "c"):
        assert modes(tmp_path, state) == [private, private]


def test_the_data_is_private_in_a_directory_of_another_owner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    state = used_directory(tmp_path, 0o777)
    give_away(monkeypatch, tmp_path)
    umask = os.umask(0o022)
    with claimed(tmp_path, 1, "c"):
        (tmp_path / "log").mkdir()
    assert os.umask(umask) == 0o022
    assert modes(tmp_path, state, tmp_path / "log") == [0o777, 0o700, 0o700]


@pytest.mark.parametrize(("mode", "neighbours"), [(0o1777, []), (0o755, ["www"])])
def test_a_shared_directory_stays_usable_for_others(tmp_path: Path, mode: int, neighbours: list[str]) -> None:
    state, others = used_directory(tmp_path, 0o755), [tmp_path / name for name in neighbours]
    for one in (tmp_path, *others):
        one.mkdir(exist_ok=True)
        one.chmod(mode)
    with claimed(tmp_path, 1, "c"):
        assert (set(modes(tmp_path, *others)), modes(state)) == ({mode}, [0o700])


def test_data_that_stays_readable_by_all_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    state = used_directory(tmp_path, 0o777)
    give_away(monkeypatch, tmp_path, state)
    with pytest.raises(Failure, match="every user of this machine can read") as refusal, claimed(tmp_path, 1, "c"):
        pass
    assert "chown" in refusal.value.advice
    os.chmod(state, 0o2770)
    with claimed(tmp_path, 1, "c"):
        pass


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
