"""Replays golden logs: Raft entries that a release applied, stored with the state digests that the release computed.

This file also runs in the environments of earlier releases, so it uses only what all of them have. `python -m
tests.released.golden` reads logs from stdin, and writes them with the installed release's digests. Arguments such as
`raftsched.state.scheduler.lanes.FULL=4` set constants first, as the simulator does.
"""

import base64
import importlib
import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from raftsched.state.machine import Machine
from raftsched.store.content import content_hash
from raftsched.store.environment import TABLE_NAMES, Store

# A digest covers every write before it, so this interval only sets how precisely a difference is located.
DIGEST_EVERY = 10
_MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Log:
    """Raft entries from index 1 on, and the results of applying them."""

    name: str
    entries: list[bytes]
    # The cluster level of the empty state, before the first entry.
    level: int = 1
    # The term of each entry. An empty list means that all entries have term 1.
    terms: list[int] = field(default_factory=list)
    # Pairs of an index and the state digest after that entry.
    digests: list[tuple[int, str]] = field(default_factory=list)
    # The hash of all rows at the end, as `cluster verify` compares it.
    content: str = ""
    # The tables that had rows at any of the digests' indexes, or at the end.
    tables: list[str] = field(default_factory=list)

    @property
    def is_simulation(self) -> bool:
        return self.name.startswith("tests/sim/")

    def line(self) -> str:
        return json.dumps(vars(self) | {"entries": [base64.b16encode(entry).decode() for entry in self.entries]}) + "\n"

    @classmethod
    def of_line(cls, line: str) -> "Log":
        log = cls(**json.loads(line))
        return replace(log, entries=list(map(base64.b16decode, log.entries)), digests=list(map(tuple, log.digests)))


def replayed(log: Log) -> Log:
    """Applies the log to an empty state with the installed release, and returns the log with the new results."""
    digests, tables = [], set()
    with _empty_machine(log.level) as machine:
        for index, entry in enumerate(log.entries, 1):
            machine.apply_entry(index, log.terms[index - 1] if log.terms else 1, entry)
            if index % DIGEST_EVERY == 0 or index == len(log.entries):
                digests.append((index, machine.digest.hex()))
                tables |= _tables_with_rows(machine)
        machine.commit()
        # Some tables, such as `ready_cursors`, are written only at a commit.
        tables |= _tables_with_rows(machine)
        return replace(log, digests=digests, content=content_hash(machine.view())[0].hex(), tables=sorted(tables))


def difference(golden: Log) -> str:
    """Describes the first difference between the installed release and a golden log. Returns "" if there is none."""
    now = replayed(golden)
    for (index, digest), (_, expected) in zip(now.digests, golden.digests, strict=True):
        if digest != expected:
            return f"{golden.name}: another digest at entry {index}"
    return "" if now.content == golden.content else f"{golden.name}: other rows or counters at the end"


def _tables_with_rows(machine: Machine) -> set[str]:
    view = machine.view()
    return {name for name in TABLE_NAMES if view.entries(getattr(view.tables, name))}


@contextmanager
def _empty_machine(level: int) -> Iterator[Machine]:
    with tempfile.TemporaryDirectory(dir=_MEMORY if _MEMORY.is_dir() else None) as directory:
        store = Store(Path(directory), map_size=1 << 32)
        if level > 1:
            # Release 0.1.0 cannot import this.
            from tests.unit.levels import raise_level

            raise_level(store, level)
        machine = Machine(store, node_id=1)
        try:
            yield machine
        finally:
            machine.close()


def _set_constant(assignment: str) -> None:
    path, value = assignment.split("=")
    module, name = path.rsplit(".", 1)
    # An earlier release may lack the module.
    with suppress(ModuleNotFoundError):
        setattr(importlib.import_module(module), name, int(value))


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        _set_constant(argument)
    sys.stdout.writelines(replayed(Log.of_line(line)).line() for line in sys.stdin)
