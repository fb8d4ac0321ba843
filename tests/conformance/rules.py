"""Links the numbered rules of the protocol pages to their scenarios, the tests that are marked with `rule`.

`python -m tests.conformance.rules` prints every gap between the two, and exits with 1 if there is one.
"""

import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.conformance.builds import LANGUAGES
from tests.unit.pages import ROOT

CONTRACT = (ROOT / "docs" / "worker-protocol.md", ROOT / "docs" / "journal-protocol.md")
# Every test outside these files is a scenario.
_OTHER_TESTS = ("test_rules.py", "test_*package*.py")

rule = pytest.mark.rule


@dataclass
class Scenario:
    """The rules that a test function names, and the languages that its cases run."""

    rules: set[str] = field(default_factory=set)
    languages: set[str] = field(default_factory=set)


def numbers_in(page: str) -> list[str]:
    return re.findall(r"^\* \*\*([A-Z]\d+)\b", page, re.MULTILINE)


def gaps(numbers: Sequence[str], scenarios: Mapping[str, Scenario]) -> Iterator[str]:
    for number, count in Counter(numbers).items():
        if count > 1:
            yield f"{count} rules have the number {number}"
        if not any(number in scenario.rules for scenario in scenarios.values()):
            yield f"{number} has no scenario"
    for name, scenario in scenarios.items():
        if not scenario.rules:
            yield f"{name} names no rule"
        yield from (f"{name} names the unknown rule {number}" for number in sorted(scenario.rules - set(numbers)))
        yield from (f"{name} lacks {language}" for language in LANGUAGES if language not in scenario.languages)


def languages_of(case: pytest.Function) -> set[str]:
    if any(map(case.get_closest_marker, ("skip", "skipif", "xfail"))):
        return set()
    parameters = case.callspec.params.values() if hasattr(case, "callspec") else ()
    named = {language for language in LANGUAGES if language in parameters}
    return named or set(LANGUAGES if "programs" in case.fixturenames else ())


class _Collector:
    """A pytest plugin that records the scenarios, including those that only the soak runs."""

    def __init__(self) -> None:
        self.scenarios: dict[str, Scenario] = defaultdict(Scenario)

    def pytest_itemcollected(self, item: pytest.Function) -> None:
        scenario = self.scenarios[item.nodeid.partition("[")[0]]
        scenario.rules.update(number for mark in item.iter_markers("rule") for number in mark.args)
        scenario.languages |= languages_of(item)


def main() -> int:
    files = [str(path) for path in Path(__file__).parent.glob("test_*.py") if not any(map(path.match, _OTHER_TESTS))]
    collector = _Collector()
    failed = pytest.main(["--collect-only", "-qq", "--assert=plain", *sorted(files)], plugins=[collector])
    found = list(gaps(numbers_in("".join(page.read_text() for page in CONTRACT)), collector.scenarios))
    print(*found, sep="\n")
    return 1 if failed or found else 0


if __name__ == "__main__":
    sys.exit(main())
