"""Every rule of the protocol pages has a scenario, and every scenario runs in all languages."""

import subprocess
import sys

from tests.conformance.builds import LANGUAGES
from tests.conformance.rules import Scenario, gaps, numbers_in
from tests.unit.pages import ROOT


def test_rules_and_scenarios_match_in_every_language() -> None:
    done = subprocess.run([sys.executable, "-m", "tests.conformance.rules"], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_kind_of_gap_is_noticed() -> None:
    numbers = numbers_in("* **C1. Retry.** See W7.\n* **W1. Join.**\n* **W1. Stop.**\n")
    scenarios = {"unmarked": Scenario(set(), set(LANGUAGES)), "partial": Scenario({"W1", "W7"}, {"python", "go"})}
    assert list(gaps(numbers, scenarios)) == [
        "C1 has no scenario",
        "2 rules have the number W1",
        "unmarked names no rule",
        "partial names the unknown rule W7",
        "partial lacks typescript",
    ]
