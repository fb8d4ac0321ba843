"""Builds states with rows that earlier releases wrote, by running the sealed state machine."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.node.conversion.archive import sealed_module, sealed_rules
from raftsched.store.settled import is_settled
from tests.unit.state.support.machines import START_MS, Node

R = TypeVar("R")


class SealedNode(Node):
    """A Node of an earlier level. Only apply commands to it, and read it after `converted`.

    Its results are instances of the archive's classes, which have the same names as the live ones.
    """

    def __init__(self, directory: Path, level: int) -> None:
        self.directory, self.node_id, self.now_ms = directory, 1, START_MS
        self.next_request, self.entries = 1, []
        rules = sealed_rules()
        self.store = rules.store(directory, map_size=1 << 30)
        self.machine = rules.machine(self.store, node_id=self.node_id)
        self.rise(level)

    def want(self, kind: type[R], operation: Any) -> R:
        result: R = self.do(operation)  # type: ignore[assignment]
        assert type(result).__name__ == kind.__name__, result
        return result

    def check(self) -> None:
        """The invariants are those of the live rows, so only `converted` checks them."""

    def rise(self, level: int) -> None:
        releases = sealed_module("model.levels").RELEASE_OF_LEVEL
        for following in range(self.machine.level + 1, level + 1):
            self.do(command_pb2.SetLevel(level=following, release=releases[following]))
        assert self.machine.level == level

    @contextmanager
    def converted(self) -> Iterator[Node]:
        """Settles the state as a node does, and opens it with the live machine. Checks its invariants at the end."""
        self.rise(levels.LOWEST)
        while not is_settled(self.machine.view()):
            self.do(command_pb2.Tick(limit=2_000, grace_ms=2**32 - 1, defers_backfills=True, defers_run_timeouts=True))
        self.machine.commit()
        self.machine.close()
        node = Node(self.directory, level=levels.LOWEST)
        node.now_ms, node.next_request = self.now_ms, self.next_request
        try:
            yield node
            node.check()
        finally:
            node.machine.close()
