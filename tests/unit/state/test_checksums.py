"""A replica with a flipped bit decides like the others or stops, and the data of level 5 gains its checksums."""

import random
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import lmdb
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ImpossibleState, StoreCorrupt
from raftsched.state.commands import set_level
from raftsched.state.commands.deadlines import Deferred
from raftsched.state.machine import Machine
from raftsched.store.content import content_hash
from raftsched.store.environment import TABLE_NAMES, Store, is_corruption
from raftsched.store.files.page_writer import PAGE_BYTES
from raftsched.store.image import open_image
from raftsched.store.scan import Scan
from raftsched.store.writer import Writer
from tests.bit_flips import flipped_bit
from tests.unit.state.support.grown_store import HOUR_MS, grow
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


def hash_of(node: Node) -> tuple[bytes, int]:
    node.machine.commit()
    with node.store.read() as view:
        return content_hash(view)


@pytest.mark.suite("long")
def test_the_migration_survives_a_crash_and_a_snapshot_at_every_slice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(set_level, "CHECKSUMMED_AT_ONCE", 9)
    node, crashing = (Node(tmp_path / name, level=levels.CHECKSUMS - 1) for name in "ab")
    session = node.open_session(ttl_ms=HOUR_MS)
    node.create(3, due_ms=START_MS + HOUR_MS, payloads=[b"small", bytes(5_000), bytes(300_000)])
    node.run(session, 10)
    node.do(command_pb2.SetLevel(level=levels.CHECKSUMS))
    position, slices = Writer(node.store).checksum_position(), 0
    node.do(command_pb2.Tick(limit=1_000, defers_checksums=True))
    assert node.machine.next_deadline_ms(0, Deferred(checksums=True)) != node.now_ms
    assert Writer(node.store).checksum_position() == position
    while not Writer(node.store).has_all_checksums:
        assert node.machine.next_deadline_ms() == node.now_ms
        if (slices := slices + 1) % 3 == 0:
            leased = node.run(session, payloads=[b"meanwhile"])
            node.ack(leased.token, leased.executions)
        node.tick()
    assert slices > 5

    for entry in node.entries:
        crashing.apply(entry)
        crashing.reopen()
        before = hash_of(crashing)
        with closing(Scan(crashing.store)) as scan:
            scan.begin(lambda _view: None)
            crashing.apply(entry)
            crashing.machine.commit()
            assert content_hash(scan) == before
        with crashing.machine.open_snapshot(passes=1) as image:
            image.write_to(tmp_path / "snapshot")
        crashing.machine.install_snapshot(tmp_path / "snapshot")
    with closing(node.machine), closing(crashing.machine):
        assert hash_of(crashing) == hash_of(node)
        node.check()


def test_a_row_that_was_corrupt_before_the_migration_makes_its_replica_diverge(tmp_path: Path) -> None:
    intact, corrupt = (Node(tmp_path / name, level=levels.CHECKSUMS - 1) for name in "ab")
    for node in (intact, corrupt):
        node.create(payloads=[b"pay 1000"])
        node.machine.commit()
    with closing(intact.machine), closing(corrupt.machine):
        with flipped_bit(corrupt.store, "payloads", random.Random(0), in_key=False):
            for node in (intact, corrupt):
                node.do(command_pb2.SetLevel(level=levels.CHECKSUMS))
        assert intact.machine.digest != corrupt.machine.digest
