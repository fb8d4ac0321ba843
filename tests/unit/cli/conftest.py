"""Fixtures that run the command line against a real node with a real shell worker."""

import json
import logging
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from tests.unit.nodes import single_node
from tests.waiting import until

SHELL_QUEUE = "shell"


@dataclass(frozen=True)
class CommandLine:
    """Runs `raftsched` in this process against one cluster."""

    nodes: str

    def run(self, *arguments: str, given: bytes | None = None) -> Result:
        return CliRunner().invoke(main, arguments, env={"RAFTSCHED_NODES": self.nodes}, input=given)

    def text(self, *arguments: str, given: bytes | None = None) -> str:
        result = self.run(*arguments, given=given)
        assert result.exit_code == 0, result.output
        return result.stdout

    def document(self, *arguments: str, given: bytes | None = None) -> Any:
        """Runs a command that must succeed, and returns its JSON output."""
        return json.loads(self.text("--json", *arguments, given=given))

    def failure(self, *arguments: str, given: bytes | None = None) -> tuple[int, dict[str, str]]:
        """Runs a command that must fail with empty standard output, and returns its exit code and JSON error."""
        result = self.run("--json", *arguments, given=given)
        assert result.exit_code != 0, result.output
        assert result.stdout == ""
        document = json.loads(result.stderr)
        assert document["exit_code"] == result.exit_code
        return result.exit_code, document["error"]

    def wait_for_state(self, job_id: int, state: str) -> Any:
        """Waits until the job is in the given state, and returns the job."""
        return until(
            lambda: (job := self.document("job", "get", str(job_id)))["state"] == state and job, f"job {job_id} {state}"
        )


@pytest.fixture(scope="package")
def cli(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CommandLine]:
    with single_node(tmp_path_factory.mktemp("cluster")) as cluster:
        command = [sys.executable, "-m", "raftsched.cli.main", "worker", "--shell", "--queue", SHELL_QUEUE]
        cluster.start_worker_program(
            "shell", [*command, "--namespace=*", "--name", "shell", "--node", cluster.addresses[1]]
        )
        yield CommandLine(cluster.addresses[1])


@pytest.fixture(autouse=True)
def _log_level_is_restored() -> Iterator[None]:
    """`raftsched worker` sets the root logger's level, and these tests run commands in their own process."""
    level = logging.root.level
    yield
    logging.root.setLevel(level)
