"""WriteKeys agrees with a small model, whatever is repeated, expires or restarts, and leaves nothing behind."""

import random
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, KeyNotOwned, StoreCorrupt
from raftsched.model.key_writes import TOMBSTONE_MS
from raftsched.model.limits import DAY_MS, YEAR_MS
from raftsched.node.identity import Identity
from raftsched.node.restore import restore
from raftsched.state.queries import key_values
from raftsched.state.results import Done, KeyClaimed, KeysWritten
from raftsched.state.rules.row_budget import MAX_ROWS
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.executions import set_rows
from raftsched.store.executions.dedup_rows import Name
from raftsched.store.image import backup_of
from raftsched.v1.dedup_pb2 import KeyAction, KeyValue, KeyWrite
from tests.bit_flips import flipped_bit
from tests.soak import seeds
from tests.unit.state.support import remains
from tests.unit.state.support.key_writes import LARGE, command, drawn, write
from tests.unit.state.support.machines import Node


def values(node: Node, *names: str) -> dict[str, KeyValue]:
    response, _ = key_values.changed_keys(node.machine.view(), {Name("default", name): 0 for name in names})
    return {one.key: one for one in response.values}


def members(node: Node, name: str) -> list[tuple[str, bytes]]:
    view, head = node.machine.view(), set_rows.head_key("default", name)
    row = key_values.current_set(view, head)
    return [one[2:] for one in set_rows.members(view, set_rows.generation_id(head, row))] if row else []


def claim(node: Node, token: int, key: str = "k", *, records_start: bool = False) -> KeyClaimed:
    asked = command_pb2.ClaimKey(namespace="default", key=key, execution=1, token=token, keep_ms=DAY_MS)
    asked.records_start = records_start
    return node.want(KeyClaimed, asked)


def complete(node: Node, token: int, result: bytes, put: object = None) -> None:
    node.want(Done, command_pb2.CompleteKey(namespace="default", key="k", token=token, result=result, put=put))


@dataclass
class ModelSet:
    expiry_ms: int = 0
    keep_ms: int = 0
    # (position, value, is final), in the order of joining.
    members: dict[str, tuple[float, bytes, bool]] = field(default_factory=dict)
    size: int | None = None
    grown: set[str] = field(default_factory=set)
    label: str = ""
    completed_by: str | None = None


class Model:
    def __init__(self) -> None:
        # (value, is final, expiry)
        self.keys: dict[str, tuple[bytes, bool, int]] = {}
        self.sets: dict[str, ModelSet] = {}

    def expire(self, now_ms: int) -> None:
        self.keys = {name: key for name, key in self.keys.items() if key[2] > now_ms}
        self.sets = {name: one for name, one in self.sets.items() if one.expiry_ms > now_ms}

    def apply(self, one: KeyWrite, now_ms: int, read: dict[str, KeyValue]) -> tuple[int, str | None]:
        """`read` has the keys as they were before the call. Only a call's first write may have `if_version`."""
        action, keep_ms = KeyAction.Name(one.action).removeprefix("KEY_ACTION_"), one.keep.ToMilliseconds()
        if action == "DELETE":
            self.keys.pop(one.key, None)
        is_stored = not self.keys.get(one.key, (b"", False))[1]
        if one.HasField("if_version"):
            is_stored = one.if_version == read.get(one.key, KeyValue()).version
        if action == "PUT" and is_stored:
            self.keys[one.key] = one.value, one.is_final, now_ms + keep_ms
        if not one.set_name:
            return 0, None
        own = self.sets.setdefault(one.set_name, ModelSet())
        if action in ("PUT", "JOIN"):
            position = one.position if one.HasField("position") else float("inf")
            position, _, is_final = own.members.get(one.key, (position, b"", False))
            if not is_final:
                own.members[one.key] = position, one.value, one.is_final
        elif action == "LEAVE":
            own.members.pop(one.key, None)
        elif action == "EXPECT":
            own.size = one.size
        elif action == "GROW":
            own.grown.add(one.key)
        elif not one.key or one.key != own.label:
            own = self.sets[one.set_name] = ModelSet(label=one.key)
        if own.completed_by is None and own.size is not None and len(own.members) >= own.size + len(own.grown):
            own.completed_by = one.key
        is_empty = not (own.members or own.grown or own.label) and own.size is None
        own.keep_ms = TOMBSTONE_MS if is_empty else keep_ms or own.keep_ms
        own.expiry_ms = now_ms + own.keep_ms
        return len(own.members), own.completed_by

    def members(self, name: str) -> list[tuple[str, bytes]]:
        listed = sorted(self.sets.get(name, ModelSet()).members.items(), key=lambda item: item[1][0])
        return [(member, value) for member, (_, value, _) in listed]


@pytest.mark.suite("long")
@pytest.mark.parametrize("seed", seeds(1, 60))
def test_generated_writes_agree_with_the_model(node: Node, tmp_path: Path, seed: int) -> None:
    rng, model, recent = random.Random(seed), Model(), []
    seen: dict[tuple[str, int], bytes] = {}
    for step in range(300):
        if (choice := rng.random()) < 0.6:
            writes = [drawn(rng) for _ in range(rng.randint(1, 3))]
            read = values(node, *"xyz")
            if writes[0].action == KeyAction.KEY_ACTION_PUT and rng.random() < 0.5:
                current = read.get(writes[0].key, KeyValue()).version
                writes[0].if_version = rng.choice([0, current, current, *[version for _, version in seen][-2:]])
            recent.append(command(*writes, writer=rng.randint(1, 5), sequence=10 * step))
            found = node.want(KeysWritten, recent[-1]).sets
            statuses = [(one.member_count, one.completed_by if one.HasField("completed_by") else None) for one in found]
            assert statuses == [model.apply(one, node.now_ms, read) for one in writes]
        elif choice < 0.8 and recent:
            node.want(KeysWritten, rng.choice(recent))
        elif choice < 0.87:
            node.advance(rng.choice([1_000, 5_000, 700_000]))
            node.batch()
            # A view has the clock of the last commit.
            node.machine.commit()
            model.expire(node.now_ms)
            recent.clear()
        elif choice < 0.99:
            node.reclaim(rng.choice([1, 3, 1_000]))
        else:
            node.machine.commit()
            with node.machine.open_snapshot() as image:
                image.write_to(tmp_path / "snapshot")
            node.machine.install_snapshot(tmp_path / "snapshot")
        stored = values(node, *"xyz")
        assert {name: (one.value, one.is_final) for name, one in stored.items()} == {
            name: key[:2] for name, key in model.keys.items()
        }
        assert all(seen.setdefault((name, one.version), one.value) == one.value for name, one in stored.items())
        assert [members(node, name) for name in "st"] == [model.members(name) for name in "st"]
    replica = Node(tmp_path / "replica", node_id=2)
    with closing(replica.machine):
        for entry in node.entries:
            replica.apply(entry)
        assert (replica.machine.digest, replica.dump()) == (node.machine.digest, node.dump())
        assert not node.table("idempotency")
        assert remains.check(replica.machine, deletes=False) == {}


def test_a_late_copy_changes_nothing_although_many_others_have_joined(node: Node) -> None:
    early = command(write("CLEAR", "", "s"), write("JOIN", "gone", "s"), write("GROW", "g", "s"))
    node.batch(early, command(write("LEAVE", "gone", "s"), write("EXPECT", "", "s", size=39)))
    node.batch(*[command(write("JOIN", str(number), "s")) for number in range(40)])
    status = node.want(KeysWritten, early).sets[-1]
    assert (status.member_count, status.completed_by) == (40, "39")


@pytest.mark.parametrize("count", [2_000, pytest.param(100_000, marks=pytest.mark.soak)])
@pytest.mark.parametrize("is_cleared", [False, True])
def test_a_large_set_and_its_keys_go_in_bounded_slices(node: Node, count: int, is_cleared: bool) -> None:
    def rows_of(operation: object) -> int:
        node.machine.commit()
        node.do(operation)
        return node.machine.dirty_ops

    for first in range(0, count, 250):
        assert rows_of(command(*[write("PUT", str(first + at), "s") for at in range(250)])) < MAX_ROWS
    if is_cleared:
        assert rows_of(command(write("CLEAR", "", "s"))) < 10
    node.advance(8 * DAY_MS)
    # Retention removes keys faster than commands of the same size put them.
    for _ in range(2 * count // 1_000 + 1):
        assert rows_of(command_pb2.Reclaim(limit=1_000)) < MAX_ROWS + 10
    assert node.table("dedup") == node.table("key_sets") == []


def test_claims_and_earlier_puts_share_the_keys(node: Node) -> None:
    token = node.run(node.open_session()).token
    assert claim(node, token).claimed
    node.do(command(write("PUT", "k", value=b"put", is_final=True)))
    complete(node, token, result=b"completed")
    complete(node, 0, b"plain put", {"keep_ms": DAY_MS, "once": {"key": "id", "fingerprint": bytes(16)}})
    assert claim(node, token).result == b"put"
    node.do(command(write("DELETE", "k")))
    node.refused(KeyNotOwned, command_pb2.CompleteKey(namespace="default", key="k", token=token))
    assert claim(node, token).claimed
    assert not values(node, "k")
    complete(node, token, result=b"completed")
    assert values(node, "k")["k"].value == b"completed"

    claim(node, token, key="start", records_start=True)
    assert node.refused(InvalidField, command(write("PUT", "a"), write("DELETE", "start"))).field == "writes[1].key"
    node.do(command(write("PUT", "large", value=LARGE, keep={"seconds": 1})))
    of_large = command_pb2.ClaimKey(namespace="default", key="large", execution=1, token=token, keep_ms=1_000)
    node.refused(InvalidField, of_large)
    node.advance(1_000)
    (claimed,) = node.do(command_pb2.ChangeKeys(claims=[of_large])).results
    assert isinstance(claimed, KeyClaimed)
    assert not node.table("key_values")


def test_a_rewind_shortens_what_was_written_while_the_clock_was_ahead(node: Node) -> None:
    node.advance(YEAR_MS)
    lasting = write("PUT", "lasting", "registry", keep_forever=True)
    node.do(command(write("PUT", "k", "s", value=LARGE), write("DELETE", "d"), write("LEAVE", "m", "s"), lasting))
    node.rewind(YEAR_MS)
    while node.machine.rewind.phase:
        node.tick()
    assert members(node, "s") == [("k", LARGE)]
    node.advance(8 * DAY_MS)
    node.reclaim_all()
    assert [len(node.table(name)) for name in ("dedup", "key_values", "key_sets")] == [2, 0, 4]
    node.advance(200 * YEAR_MS)
    node.reclaim_all()
    assert ([*values(node, "lasting")], members(node, "registry")) == (["lasting"], [("lasting", b"")])


@pytest.mark.parametrize("table", ["dedup", "key_values", "key_sets"])
def test_a_verification_finds_a_flipped_bit(node: Node, table: str) -> None:
    node.do(command(write("PUT", "k", "s", value=LARGE)))
    node.machine.commit()
    flipped = flipped_bit(node.store, table, random.Random(0), in_key=False)
    with flipped, pytest.raises(StoreCorrupt), node.store.read() as view:
        content_hash(view)


def test_a_restored_backup_has_the_values_and_sets(node: Node, tmp_path: Path) -> None:
    node.do(command(write("PUT", "k", "s", value=LARGE)))
    node.machine.commit()
    with node.store.read() as view:
        _, chunks = backup_of(view, cluster_id="old", node=1, version="0")
        (tmp_path / "backup").write_bytes(b"".join(chunks))
    (tmp_path / "new").mkdir()
    restore(tmp_path / "backup", tmp_path / "new", Identity("new", 1))
    with closing(Store(tmp_path / "new" / "state")) as store, store.read() as view:
        (found,) = key_values.changed_keys(view, {Name("default", "k"): 0}).response.values
        assert found == values(node, "k")["k"]
        assert [*view.cursor(view.tables.key_sets)] == node.table("key_sets")


def test_a_clear_of_one_generation_leaves_the_next_alone(node: Node) -> None:
    (first,) = node.want(KeysWritten, command(write("JOIN", "x", "s"))).sets
    clear = write("CLEAR", "", "s", generation=first.generation)
    cleared, _, late = node.want(KeysWritten, command(clear, write("JOIN", "y", "s"), clear)).sets
    assert first.generation != cleared.generation == late.generation
    assert members(node, "s") == [("y", b"")]
