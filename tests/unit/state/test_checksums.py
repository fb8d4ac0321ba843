"""A replica with a flipped bit decides like the others or stops."""

import random
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import lmdb
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.state.machine import Machine
from raftsched.store.environment import TABLE_NAMES, Store, is_corruption
from raftsched.store.files.page_writer import PAGE_BYTES
from raftsched.store.image import open_image
from tests.bit_flips import flipped_bit
from tests.unit.state.support.grown_store import grow
from tests.unit.state.support.machines import START_MS, Node, wrapped


def digests(store: Store, entries: list[bytes]) -> Iterator[bytes]:
    store.abort()
    machine = Machine(store, node_id=1)
    for entry in entries:
        machine.apply_entry(machine.applied_index + 1, 1, entry)
        yield machine.digest


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 20))])
def test_a_flipped_bit_changes_no_decision_and_enters_no_snapshot(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    commands = [wrapped(example).SerializeToString() for example in grow(tmp_path, 4).values()]
    entries = [command_pb2.Entry(now_ms=START_MS + 1, commands=[one]).SerializeToString() for one in commands]
    rng.shuffle(entries)
    with closing(Store(tmp_path)) as store:
        with store.read() as view:
            names = [name for name in TABLE_NAMES if view.entries(getattr(view.tables, name))]
        expected = [*digests(store, entries)]
        for name in names:
            with flipped_bit(store, name, rng, in_key=rng.random() < 0.5):
                with suppress(StoreCorrupt, ImpossibleState, lmdb.CorruptedError):
                    for found, right in zip(digests(store, entries), expected, strict=True):
                        assert found == right, name
                with pytest.raises(StoreCorrupt), open_image(store, passes=1) as image:
                    list(image.pieces())


def test_a_payload_that_a_corrupt_page_header_hides_is_not_leased_as_empty(tmp_path: Path) -> None:
    node = Node(tmp_path)
    session = node.open_session()
    node.create(3, payloads=[b"pay 1", b"pay 2", b"pay 3"])
    node.fire()
    node.machine.commit()
    with closing(node.machine), (node.store.path / "data.mdb").open("r+b", buffering=0) as file:
        # A page's header has the end of its list of rows at the offset 12, and each row takes two bytes there.
        file.seek(offset := file.read().index(b"pay 3") // PAGE_BYTES * PAGE_BYTES + 12)
        (end,) = file.read(1)
        file.seek(offset)
        file.write(bytes((end ^ 2,)))
        with pytest.raises(StoreCorrupt, match="the payload of job 3 is missing") as raised:
            node.lease(session)
    assert is_corruption(raised.value)
