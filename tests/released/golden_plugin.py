"""A pytest plugin that captures the Raft entries of a release's tests, and writes them to $GOLDEN_LOGS as golden logs.

The tests only supply the entries. The digests come from a replay after the last test, when no patch is in effect.
The exception is a scaled-down head log, whose sizes a log keeps: no log has the million jobs that a real one needs.
"""

import lzma
import os
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from golden import Log, replayed

from raftsched.state.machine import Machine
from raftsched.store.jobs import head_log

# Longer logs are cut, so that all of them replay in seconds.
MAX_BYTES = 150_000
MAX_CASES_PER_TEST = 6
MAX_LOGS_PER_CASE = 2

_HEAD_LOG_SIZES = {name: value for name, value in vars(head_log).items() if name.isupper() and isinstance(value, int)}

_cases: Counter[str] = Counter()
_logs: list[Log] = []


@dataclass(eq=False)
class _History:
    """A linked list of the entries that led from an empty state to some state. `before` is the list without `entry`."""

    first_level: int
    constants: dict[str, int]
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
        entries, terms = [step.entry for step in steps], [step.term for step in steps]
        return Log(name, entries, self.first_level, terms, constants=self.constants)


def _patched_sizes() -> dict[str, int]:
    now = vars(head_log)
    return {f"{head_log.__name__}.{name}": now[name] for name, usual in _HEAD_LOG_SIZES.items() if now[name] != usual}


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
        state = machine.level, machine.digest
        before = histories.get(state) if machine.applied_index else _History(machine.level, _patched_sizes())
        if before is not None and before.size_bytes + len(entry) > MAX_BYTES and test.startswith("tests/sim/"):
            # The rest of a simulation is slow, and would add nothing.
            pytest.skip("the log is full")
        effects = apply_entry(machine, index, term, entry)
        if before is not None and (size_bytes := before.size_bytes + len(entry)) <= MAX_BYTES:
            after = _History(before.first_level, before.constants, before, entry, term, size_bytes)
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
