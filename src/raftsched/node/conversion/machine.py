"""Puts the sealed state machine behind Raft, while the rest of the node sees a live machine without data."""

import shutil
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Any

from raftsched.model.errors import Settled
from raftsched.node.conversion.archive import live_errors, sealed_rules
from raftsched.node.repair import STATE
from raftsched.state.machine import Machine
from raftsched.state.results import Effects
from raftsched.store import placeholder
from raftsched.store.environment import Store
from raftsched.store.files import disk_space
from raftsched.store.image import Image
from raftsched.store.settled import is_settled, unsettled_parts

# The directory of the store that stands in for the state during a conversion. It exists from the conversion's start
# until the live machine has opened the state, also while the node is down.
STAND_IN = "converting"


def open_stand_in(state: Path) -> Store:
    """Returns an empty store beside the state, whose readers get NodeNotReady."""
    (path := state.with_name(STAND_IN)).mkdir(exist_ok=True)
    for file in path.iterdir():
        file.unlink()
    return Store(path, durable=False, is_placeholder=True)


def remove_stand_in(data_dir: Path) -> None:
    if (data_dir / STAND_IN).exists():
        shutil.rmtree(data_dir / STAND_IN)


class ConvertingMachine(Machine):
    """A machine whose Raft-facing half (raft/ports.py) is the sealed machine, on the node's real state.

    The live half stays on the stand-in, which has only the grants. It copies the sealed machine's position, so that the
    status and the reports to the peers are true.

    Invariant: no entry is applied once `left` is empty.
    """

    def __init__(self, store: Store, *, node_id: int) -> None:
        self._state, self._node_id = store.path.with_name(STATE), node_id
        self._preempt: Callable[[], None] = lambda: None
        # The work that keeps the state from being settled, in phrases.
        self.left: list[str] = []
        # The bytes that this process has rewritten.
        self.rewritten_bytes = 0
        self._sealed = self._open_sealed()
        for key, value in placeholder.access_rows(self._sealed.view()):
            store.put(store.tables.meta, key, value)
        store.commit()
        super().__init__(store, node_id=node_id)
        self._follow()
        # The applied index and the size of the state when this process opened it.
        self.first_index, self.first_bytes = self.applied_index, disk_space.allocated_bytes(self._state / "data.mdb")

    def _open_sealed(self) -> Any:
        rules = sealed_rules()
        with live_errors():
            sealed = rules.machine(rules.store(self._state), node_id=self._node_id)
        sealed.set_preemption(lambda: self._preempt())
        return sealed

    def _follow(self) -> None:
        for name in ("applied_index", "applied_term", "committed_index", "now_ms", "digest", "membership", "level"):
            setattr(self, name, getattr(self._sealed, name))
        self.dirty_ops, self.dirty_executions = self._sealed.dirty_ops, self._sealed.dirty_executions
        self.left = list(unsettled_parts(self._sealed.view()))

    def set_preemption(self, preempt: Callable[[], None]) -> None:
        self._preempt = preempt

    def apply_entry(self, index: int, term: int, entry: bytes) -> Effects:
        """Returns no effects: this process has no workers, and no caller waits for a result."""
        with live_errors():
            self._sealed.apply_entry(index, term, entry)
        self._follow()
        return Effects()

    @property
    def migrated_bytes(self) -> int:
        return int(self._sealed.migrated_bytes)

    def commit(self) -> None:
        if self._sealed is not None:
            self.rewritten_bytes += self.migrated_bytes
            with live_errors():
                self._sealed.commit()
            self._follow()

    def open_snapshot(self) -> AbstractContextManager[Image]:
        image: AbstractContextManager[Image] = self._sealed.open_snapshot(passes=1)
        return image

    def discard(self) -> None:
        with live_errors():
            self._sealed.discard()
        self._follow()

    def install_snapshot(self, path: Path) -> None:
        """The live store installs the file, because it may be of a level that the sealed one refuses."""
        self._sealed.close()
        self._sealed = None
        try:
            with closing(Store(self._state, any_level=True)) as store:
                store.install(path)
                with store.read() as view:
                    if is_settled(view):
                        self.left = []
                        raise Settled
        finally:
            if self.left:
                self._sealed = self._open_sealed()
                self._follow()

    def close(self) -> None:
        if self._sealed is not None:
            self._sealed.close()
        super().close()
