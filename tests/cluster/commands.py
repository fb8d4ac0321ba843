"""Runs `raftsched` commands inside the test process, against a test cluster."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from click.testing import CliRunner

from raftsched.cli.main import main


@dataclass(frozen=True, slots=True)
class Outcome:
    """A command's exit code, and its stdout and stderr together."""

    exit_code: int
    output: str

    @property
    def document(self) -> Any:
        return json.loads(self.output)


def command(*arguments: object, nodes: Iterable[str] = (), exit_code: int | None = 0) -> Outcome:
    """Runs `raftsched ARGUMENTS` with a --node option for each of `nodes`. Asserts `exit_code`, unless it is None."""
    given = [*map(str, arguments), *(f"--node={address}" for address in nodes)]
    result = CliRunner().invoke(main, given)
    if exit_code is not None:
        assert result.exit_code == exit_code, f"raftsched {' '.join(given)}: {result.output}\n{result.exception!r}"
    return Outcome(result.exit_code, result.output)
