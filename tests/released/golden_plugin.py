"""A pytest plugin that captures the Raft entries of a release's tests, and writes them to $GOLDEN_LOGS as golden logs.

The tests only supply the entries. The digests come from a replay after the last test, when no patch is in effect.
"""

import lzma
import os
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from golden import Log, replayed

from raftsched.state.machine import Machine

# Longer logs are cut, so that all of them replay in seconds.
MAX_BYTES = 150_000
MAX_CASES_PER_TEST = 6
MAX_LOGS_PER_CASE = 2

_cases: Counter[str] = Counter()
_logs: list[Log] = []


@dataclass(eq=False)
class _History:
    """A linked list of the entries that led from an empty state to some state. `before` is the list without `entry`."""

    first_level: int
    before: "_History | None" = None
    entry: bytes = b""
    term: int = 0
    size_bytes: int = 0

    def log(self, name: str) -> Log:
        steps, step = [], self
        while step.before is not None:
            steps.append(step)
            step = step.before
        steps.reverse()
        return Log(name, [step.entry for step in steps], self.first_level, [step.term for step in steps])


@pytest.fixture(autouse=True)
def _capture_entries(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Captures a test's longest histories. Digests distinguish the histories of several state machines in one test."""
    test = request.node.nodeid.partition("[")[0]
    _cases[test] += 1
    if _cases[test] > MAX_CASES_PER_TEST:
        pytest.skip("enough cases of this test")
    # The key is the level and the digest that a history leads to.
    histories: dict[tuple[int, bytes], _History] = {}
    apply_entry = Machine.apply_entry

    def capturing(machine: Machine, index: int, term: int, entry: bytes) -> object:
        before = histories.get((machine.level, machine.digest)) if machine.applied_index else _History(machine.level)
        effects = apply_entry(machine, index, term, entry)
        if before is not None and (size_bytes := before.size_bytes + len(entry)) <= MAX_BYTES:
            after = _History(before.first_level, before, entry, term, size_bytes)
            histories.setdefault((machine.level, machine.digest), after)
        return effects

    monkeypatch.setattr(Machine, "apply_entry", capturing)
    yield
    continued = {history.before for history in histories.values()}
    whole = [history for history in histories.values() if history not in continued]
    whole.sort(key=lambda history: history.size_bytes, reverse=True)
    for number, history in enumerate(whole[:MAX_LOGS_PER_CASE], 1):
        _logs.append(history.log(f"{request.node.nodeid[:200]} #{number}"))


def pytest_sessionfinish() -> None:
    with lzma.open(os.environ["GOLDEN_LOGS"], "wt") as file:
        file.writelines(replayed(log).line() for log in _logs)
