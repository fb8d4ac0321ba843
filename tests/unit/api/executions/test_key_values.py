"""Values and sets, from the client to the state machine."""

import asyncio
import math
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import Client, InvalidField, KeyValue, KeyWrite, PermissionDenied, Role
from raftsched.v1 import dedup_pb2, dedup_pb2_grpc
from tests.unit.api.access.support import two_teams
from tests.unit.api.support import Api
from tests.waiting import EXPIRING_S, eventually

MIB = 1 << 20


async def test_many_and_large_values_are_read_without_a_log_entry(api: Api, sdk: Client) -> None:
    values = {f"part/{at}": bytes([at]) * MIB for at in range(3)} | {str(at): b"%d" % at for at in range(1_001)}
    assert await sdk.write_keys([KeyWrite.put(key, value) for key, value in values.items()]) == [None] * len(values)
    index = api.core.machine.applied_index
    assert {key: one.value for key, one in (await sdk.read_keys(["missing", *values])).items()} == values
    assert await asyncio.gather(sdk.get_key("7"), sdk.get_key("missing")) == [b"7", None]
    assert api.core.machine.applied_index == index
    with pytest.raises(InvalidField, match="read_keys"):
        await sdk.get_key("part/0")


async def test_every_kind_of_change_ends_a_wait(api: Api, sdk: Client) -> None:
    await sdk.create("h")
    api.core.fire()
    leased = api.core.lease(api.core.open_session())
    (execution,), token = leased.executions, leased.token
    await sdk.claim_key("k", execution_id=execution, token=token)
    stub, version = dedup_pb2_grpc.DedupServiceStub(api.channel), 0
    for change, value in (
        (lambda: sdk.complete_key("k", token=token, result=b"completed"), b"completed"),
        (lambda: sdk.put_keys({"k": b"put"}), b"put"),
        (lambda: sdk.write_keys([KeyWrite.put("k", b"final", final=True)]), b"final"),
        (lambda: sdk.write_keys([KeyWrite.delete("k")]), b""),
    ):
        seen = [{"key": "other"}, {"key": "k", "version": version}]
        waiting = stub.GetKeys(dedup_pb2.GetKeysRequest(keys=seen, wait={"seconds": 25}))
        await eventually(lambda: api.core.machine.key_watcher)
        await change()
        (found,) = (await waiting).values
        assert (found.key, found.value) == ("k", value)
        version = found.version
    assert await sdk.read_keys({"k": 1}, wait=600) == {"k": KeyValue(None, 0, False)}
    assert api.core.machine.key_watcher is None


async def test_a_conditional_put_replaces_only_the_version_that_it_names(sdk: Client) -> None:
    async def put(value: bytes, version: int) -> KeyValue | None:
        await sdk.write_keys([KeyWrite.put("k", value, final=True, if_version=version)])
        return (await sdk.read_keys(["k"])).get("k")

    assert await put(b"of a missing key", 1) is None
    first = await put(b"first", 0)
    assert first is not None
    assert (first.value, await put(b"late", 0)) == (b"first", first)
    second = await put(b"second", first.version)
    assert second is not None
    assert (second.value, await put(b"late", first.version)) == (b"second", second)


async def test_a_set_is_completed_once_and_listed_in_order(sdk: Client) -> None:
    joins = [KeyWrite.join("s", str(at), b"v", position=1_100 - at) for at in range(1_100)]
    *_, status = await sdk.write_keys([KeyWrite.grow("s", "extra"), *joins, KeyWrite.expect("s", 1_100)])
    assert (status.member_count, status.completed_by) == (1_100, None)
    for write in (KeyWrite.put("last", b"v", join="s", keep=math.inf), joins[0]):
        assert (await sdk.write_keys([write]))[0].completed_by == "last"
    assert [name async for name, _ in sdk.set_members("s")] == [*map(str, range(1_099, -1, -1)), "last"]
    await anext(listing := sdk.set_members("s"))
    _, again = await sdk.write_keys([KeyWrite.clear("s"), KeyWrite.expect("s", 0)])
    assert (again.generation != status.generation, again.completed_by) == (True, "")
    with pytest.raises(InvalidField, match="was cleared"):
        _ = [one async for one in listing]


@pytest.mark.parametrize(
    ("write", "field"),
    [
        (KeyWrite.put("", b""), "key"),
        (KeyWrite.put("1@2/step/a", b""), "key"),
        (KeyWrite.put("k", bytes(4 * MIB + 1)), "value"),
        (KeyWrite.put("k", "text"), "value"),
        (KeyWrite.put("k", b"", keep=0), "keep"),
        (KeyWrite.put("k", b"", position=1), "position"),
        (KeyWrite.join("a\nb", "m"), "set_name"),
        (KeyWrite.expect("s", -1), "size"),
        (KeyWrite("DELETE", "k", "s"), "set_name"),
    ],
)
async def test_a_bad_write_is_named(sdk: Client, write: Any, field: str) -> None:
    with pytest.raises(InvalidField) as raised:
        await sdk.write_keys([KeyWrite.put("good", b""), write])
    assert raised.value.field == f"writes[1].{field}"


async def test_an_application_has_the_keys_and_sets_of_its_own_namespace(tmp_path: Path) -> None:
    async with two_teams(tmp_path) as teams:
        shop = await teams.using(token := await teams.token(Role.APPLICATION, "shop"), "shop")
        bank = await teams.using(await teams.token(Role.APPLICATION, "bank"), "bank")
        await shop.write_keys([KeyWrite.put("k", b"v", join="s")])
        assert [[*await one.read_keys(["k"], wait=EXPIRING_S)] for one in (shop, bank)] == [["k"], []]
        assert [[member async for member in one.set_members("s")] for one in (shop, bank)] == [[("k", b"v")], []]
        with pytest.raises(PermissionDenied):
            await (await teams.using(token, "bank")).write_keys([KeyWrite.delete("k")])
