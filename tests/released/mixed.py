"""A cluster of real processes in which each node and worker runs a release of the test's choice."""

import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.released.releases import RELEASES, Released
from tests.waiting import until

# The interpreter with the code of this checkout.
NEW = sys.executable


def each_release(*, by_default: tuple[Released, ...]) -> pytest.MarkDecorator:
    """Parametrizes a test with every release. The releases that are not in `by_default` make soak tests."""
    cases = [pytest.param(one, marks=() if one in by_default else pytest.mark.soak) for one in RELEASES]
    return pytest.mark.parametrize("release", cases, ids=str)


class MixedCluster(Cluster):
    """A cluster whose methods select a release by the path of its interpreter, such as `NEW` or `PREVIOUS.python`."""

    def __init__(self, directory: Path, *, session_ttl_ms: int = 10_000, **settings: Any) -> None:
        super().__init__(directory, session_ttl_ms=session_ttl_ms, **settings)

    def install(self, number: int, python: str, *options: str) -> None:
        """Makes the node run this release, with these options, from its next start on."""
        config = self.directory / f"node-{number}.toml"
        self.nodes[number].command = [python, "-m", "raftsched.cli.main", "node", f"--config={config}", *options]

    def configure(self, number: int, table: str) -> None:
        """Appends a TOML table to the node's configuration file."""
        with (self.directory / f"node-{number}.toml").open("a") as settings:
            settings.write(table)

    def start_all(self, python: str, *options: str) -> None:
        for number in self.nodes:
            self.install(number, python, *options)
        self.start()

    def replace(self, number: int, python: str, *options: str, kill: bool = False) -> None:
        """Stops a node, starts it with this release, and waits until all nodes serve."""
        if kill:
            self.nodes[number].kill()
        else:
            assert self.nodes[number].terminate() == 0
        self.install(number, python, *options)
        self.nodes[number].start()
        self.wait_serving()

    def run_until_exit(self, number: int) -> str:
        """Starts a node that must exit by itself, and returns the output of this run."""
        node = self.nodes[number]
        earlier_bytes = node.log_path.stat().st_size if node.log_path.exists() else 0
        node.start()
        until(lambda: not node.alive, f"{node.name} exits")
        return node.log_path.read_bytes()[earlier_bytes:].decode()

    def refusal_to_start(self, number: int) -> str:
        """Starts a node that must exit without changing its files, and returns its output."""
        before = _contents(self.data_dir(number))
        printed = self.run_until_exit(number)
        assert self.nodes[number].exit_code == 1
        assert _contents(self.data_dir(number)) == before
        return printed

    def levels(self) -> set[int]:
        return {status.level or 1 for status in self.statuses().values()}

    def wait_level(self, level: int) -> None:
        until(lambda: self.levels() == {level}, f"all nodes are at level {level}")

    def operate(self, *arguments: object, exit_code: int | None = 0) -> str:
        """Runs `raftsched cluster ARGUMENTS` and returns its output."""
        return command("cluster", *arguments, nodes=self.addresses.values(), exit_code=exit_code).output


def _contents(directory: Path) -> dict[Path, bytes]:
    """Returns the content of every file, except for LMDB's lock files, which have no data."""
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "lock.mdb"}
