"""Gives the benchmarks' tests this checkout, with Go programs that are quick to build."""

from pathlib import Path

import pytest

from bench.compare.packages import CACHE_VARIABLE
from bench.fleet.point import go_program
from bench.fleet.scenarios import Checkout, Raftsched
from tests.conformance.builds import FAST_BUILD_ENVIRONMENT, go_project


class BuiltCheckout(Checkout):
    def go_workers(self, program: str = "workers") -> str:
        """Builds in the conformance suite's project, for which Go has already compiled the SDK."""
        return go_program(program, go_project())


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Raftsched:
    # The tests of one process share the built program, so it must outlive a test's directory.
    for name, value in {**FAST_BUILD_ENVIRONMENT, CACHE_VARIABLE: str(tmp_path.parent)}.items():
        monkeypatch.setenv(name, value)
    return Raftsched(BuiltCheckout(), tmp_path / "stores")
