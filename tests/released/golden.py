"""Golden logs: entries as a release applied them, with the digests that it came to.

This file also runs in the environments of earlier releases, so it uses only what all of them have:
`python -m tests.released.golden` reads logs from its input and writes them with that release's digests.
Arguments such as `raftsched.state.scheduler.lanes.FULL=4` set constants first, as the simulator does.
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

# A digest covers every write before it, so the interval only says how exactly a difference is located.
DIGEST_EVERY = 10
_MEMORY = Path("/dev/shm")


@dataclass(frozen=True)
class Log:
    """Entries from index 1 on, and what applying them came to."""

    name: str
    entries: list[bytes]
    # The level of the empty state.
    level: int = 1
    # The term of each entry; empty: all have term 1.
    terms: list[int] = field(default_factory=list)
    # Index and digest.
    digests: list[tuple[int, str]] = field(default_factory=list)
    # The hash of all rows at the end, as `cluster verify` compares it.
    content: str = ""
    # The tables that held rows at one of the digests.
    tables: list[str] = field(default_factory=list)

    def line(self) -> str:
        return json.dumps(vars(self) | {"entries": [base64.b16encode(entry).decode() for entry in self.entries]}) + "\n"

    @classmethod
    def of_line(cls, line: str) -> "Log":
        log = cls(**json.loads(line))
        return replace(log, entries=list(map(base64.b16decode, log.entries)), digests=list(map(tuple, log.digests)))


def replayed(log: Log) -> Log:
    """The log with what the installed release makes of it, starting from an empty state."""
    digests, tables = [], set()
    with _empty_machine(log.level) as machine:
        for index, entry in enumerate(log.entries, 1):
            machine.apply_entry(index, log.terms[index - 1] if log.terms else 1, entry)
            if index % DIGEST_EVERY == 0 or index == len(log.entries):
                digests.append((index, machine.digest.hex()))
                view = machine.view()
                tables |= {name for name in TABLE_NAMES if view.entries(getattr(view.tables, name))}
        machine.commit()
        return replace(log, digests=digests, content=content_hash(machine.view())[0].hex(), tables=sorted(tables))


def difference(golden: Log) -> str:
    """Says where the installed release first departs from a golden log; empty if it never does."""
    now = replayed(golden)
    for (index, digest), (_, expected) in zip(now.digests, golden.digests, strict=True):
        if digest != expected:
            return f"{golden.name}: another digest at entry {index}"
    return "" if now.content == golden.content else f"{golden.name}: other rows or counters at the end"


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
