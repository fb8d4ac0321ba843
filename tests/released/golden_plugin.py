"""A pytest plugin that writes the entries of a release's own tests to the file $GOLDEN_LOGS, as golden logs.

The tests only supply the entries. Their digests come from a replay after the last test, when no patch is in effect.
"""

import lzma
import os
from collections import defaultdict

import pytest
from golden import Log, replayed

from raftsched.state.machine import Machine

# Longer logs are cut here, so that all of them replay in seconds.
MOST_BYTES = 150_000
MOST_CASES_OF_A_TEST = 6

# By test function, case and index.
_entries: dict[str, dict[str, dict[int, bytes]]] = defaultdict(dict)
_first_levels: dict[str, int] = {}


@pytest.fixture(autouse=True)
def _capture_entries(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    cases = _entries[request.node.nodeid.partition("[")[0]]
    if len(cases) == MOST_CASES_OF_A_TEST:
        pytest.skip("enough cases of this test")
    name = request.node.nodeid[:200]
    by_index = cases[name] = {}
    apply_entry = Machine.apply_entry

    def capturing(machine: Machine, index: int, term: int, entry: bytes) -> object:
        _first_levels.setdefault(name, getattr(machine, "level", 1))
        effects = apply_entry(machine, index, term, entry)
        by_index.setdefault(index, entry)
        return effects

    monkeypatch.setattr(Machine, "apply_entry", capturing)


def pytest_sessionfinish() -> None:
    with lzma.open(os.environ["GOLDEN_LOGS"], "wt") as file:
        for cases in _entries.values():
            for name, by_index in cases.items():
                entries, size = [], 0
                for _, entry in sorted(by_index.items()):
                    size += len(entry)
                    if size > MOST_BYTES:
                        break
                    entries.append(entry)
                if entries:
                    file.write(replayed(Log(name, entries, _first_levels[name])).line())
