"""Replays golden logs: Raft entries that a release applied, stored with the state digests that the release computed.

This file also runs in the environment of the previous release, so it uses only what that has. `python -m
tests.released.golden` reads logs from stdin, and writes them with the installed release's digests.
"""

import base64
import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest import mock

from raftsched.model import levels
from raftsched.state.machine import Machine
from raftsched.store.content import content_hash
from raftsched.store.environment import TABLE_NAMES, Store

if levels.LOWEST > levels.FIRST:
    from raftsched.model.errors import Unsettled
    from raftsched.node.conversion.archive import sealed_module
    from raftsched.store.settled import is_settled
else:
    # Release 1.0.0 has no archive, and runs all its levels itself.
    Unsettled = ()

# A digest covers every write before it, so this interval only sets how precisely a difference is located.
DIGEST_EVERY = 10
MAP_BYTES = 1 << 32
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
    # The live machine's constants that have other values during the replay, by their full names. With smaller sizes, a
    # few jobs reach the code for a large store.
    constants: dict[str, int] = field(default_factory=dict)

    @property
    def is_simulation(self) -> bool:
        return self.name.startswith("tests/sim/")

    def term(self, index: int) -> int:
        return self.terms[index - 1] if self.terms else 1

    def line(self) -> str:
        return json.dumps(vars(self) | {"entries": [base64.b16encode(entry).decode() for entry in self.entries]}) + "\n"

    @classmethod
    def of_line(cls, line: str) -> "Log":
        log = cls(**json.loads(line))
        return replace(log, entries=list(map(base64.b16decode, log.entries)), digests=list(map(tuple, log.digests)))


class Replica:
    """Applies entries to a new state as a node does: with the sealed machine until it is settled, then the live one."""

    def __init__(self, directory: Path, level: int) -> None:
        self._directory = directory
        self._is_sealed = False
        if levels.FIRST < level <= levels.LOWEST:
            self.machine, self._is_sealed = sealed_machine(directory, level), True
            self._switch_if_settled()
            return
        store = Store(directory, map_size=MAP_BYTES)
        if level > levels.FIRST:
            # While a release is recorded, this is that release's own module.
            from tests.unit.levels import raise_level

            raise_level(store, level)
        self.machine = Machine(store, node_id=1)

    def apply_entry(self, index: int, term: int, entry: bytes) -> None:
        try:
            self.machine.apply_entry(index, term, entry)
        except Unsettled:
            # The first entry leaves the empty state below the lowest level.
            self.machine.close()
            self.machine, self._is_sealed = sealed_machine(self._directory), True
            self.machine.apply_entry(index, term, entry)
        self._switch_if_settled()

    def _switch_if_settled(self) -> None:
        if self._is_sealed and self.machine.level == levels.LOWEST and is_settled(self.machine.view()):
            self.machine.commit()
            self.machine.close()
            self.machine, self._is_sealed = Machine(Store(self._directory, map_size=MAP_BYTES), node_id=1), False

    def close(self) -> None:
        self.machine.close()


def sealed_machine(directory: Path, level: int = levels.FIRST) -> Any:
    """Opens the archive's machine. A new state is first raised to `level`, without a log entry."""
    store = sealed_module("store.environment").Store(directory, map_size=MAP_BYTES)
    if level > levels.FIRST:
        context = sealed_module("state.context").ApplyContext(store, node_id=0)
        for following in range(context.level + 1, level + 1):
            command = sealed_module("internal.v1.command_pb2").SetLevel(
                level=following, release=levels.RELEASE_OF_LEVEL[following]
            )
            sealed_module("state.commands.set_level").apply_set_level(context, command)
        store.commit()
    return sealed_module("state.machine").Machine(store, node_id=1)


@contextmanager
def scratch_directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=_MEMORY if _MEMORY.is_dir() else None) as directory:
        yield Path(directory)


def replayed(log: Log) -> Log:
    """Applies the log to an empty state with the installed release, and returns the log with the new results."""
    digests, tables = [], set()
    with _patched(log.constants), scratch_directory() as directory, closing(Replica(directory, log.level)) as replica:
        for index, entry in enumerate(log.entries, 1):
            replica.apply_entry(index, log.term(index), entry)
            if index % DIGEST_EVERY == 0 or index == len(log.entries):
                digests.append((index, replica.machine.digest.hex()))
                tables |= _tables_with_rows(replica.machine)
        replica.machine.commit()
        # Some tables, such as `ready_cursors`, are written only at a commit.
        tables |= _tables_with_rows(replica.machine)
        content = content_hash(replica.machine.view())[0].hex()
    return replace(log, digests=digests, content=content, tables=sorted(tables))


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
def _patched(constants: dict[str, int]) -> Iterator[None]:
    """Raises AttributeError for a constant that the installed release does not define."""
    with ExitStack() as stack:
        for name, value in constants.items():
            stack.enter_context(mock.patch(name, value))
        yield


if __name__ == "__main__":
    sys.stdout.writelines(replayed(Log.of_line(line)).line() for line in sys.stdin)
