"""A bulk action can match whole values, shows what a substring matches, and keeps no text that was searched for."""

import asyncio
from dataclasses import fields
from typing import Any

import pytest

from raftsched.api.bulk import service
from raftsched.client import BulkKind, Client, InvalidField
from raftsched.state.queries import bulk_search
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.support import Api
from tests.unit.cli.conftest import CommandLine

ADDRESS = "ann@example.org"


def finish_actions(api: Api) -> None:
    leader = Leader(api)
    api.core.machine.commit()
    while leader.poll():
        api.core.machine.commit()


def tables_with_address(api: Api) -> set[str]:
    api.core.machine.commit()
    with api.core.store.read() as view:
        tables = [(field.name, getattr(view.tables, field.name)) for field in fields(view.tables)]
        return {name for name, table in tables if any(ADDRESS.encode() in b"".join(row) for row in view.cursor(table))}


async def create_orders(client: Client) -> None:
    for order in (4711, "4711", *range(47110, 47120)):
        await client.create("ship", payload={"order_id": order}, delay=0)


@pytest.mark.parametrize("kind", [BulkKind.CANCEL_JOBS, BulkKind.CANCEL_EXECUTIONS])
async def test_an_argument_cancels_only_its_order(api: Api, kind: BulkKind) -> None:
    async with Client([api.address]) as client:
        await create_orders(client)
        await client.create_bulk_action(kind, arguments={"order_id": 4711})
        finish_actions(api)
        assert [job.id async for job in client.list() if job.state == "CANCELLED"] == [1, 2]


async def test_unclear_arguments_are_refused(api: Api) -> None:
    many = dict.fromkeys("abcdefghijk", 1)
    cases = ({}, "a=1", {0: 1}, {"": 1}, many, *({"a": one} for one in ("", None, [1], '"b', "b" * 1_001, "\ud800")))
    async with Client([api.address]) as client:
        for arguments in cases:
            with pytest.raises(InvalidField) as caught:
                await client.create_bulk_action(BulkKind.DELETE_JOBS, all=True, arguments=arguments)
            assert "arguments" in caught.value.field


@pytest.mark.parametrize("slice_cost", [1, service.SLICE_COST])
async def test_a_preview_counts_the_different_matches(
    api: Api, monkeypatch: pytest.MonkeyPatch, slice_cost: int
) -> None:
    monkeypatch.setattr(service, "SLICE_COST", slice_cost)
    monkeypatch.setattr(bulk_search, "THREAD_COST", slice_cost)
    async with Client([api.address]) as client:
        await client.create("bill", name="bill-4711-b", delay=0)
        api.core.fire()
        await create_orders(client)
        right = [("bill-4711-b", 1), ("order_id=4711", 2), *((f"order_id=4711{digit}", 1) for digit in range(8))]
        for kind in (BulkKind.DELETE_JOBS, BulkKind.CANCEL_EXECUTIONS):
            for field, matches in (("text", right), ("name_contains", right[:1])):
                where: Any = {field: "4711"}
                preview = await client.preview_bulk_action(kind, **where)
                assert [(one.text, one.count) for one in preview.matches] == matches


async def test_a_plain_yes_does_not_confirm_different_matches(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.cli.bulk.options.SHORT_WAIT_S", 0.001)
    async with Client([api.address]) as client:
        await create_orders(client)
        for options, typed, actions in (("--dry-run", b"", 0), ("", b"y\n", 0), ("", b"12\n", 1), ("--yes", b"", 2)):
            words = f"job cancel --payload-contains order_id=4711 {options}".split()
            result = await asyncio.to_thread(CommandLine(api.address).run, *words, given=typed)
            assert "order_id=4711  (2 jobs)\n  order_id=47110  (1 job)" in result.stderr
            assert "and others  (1 job)\n--arg" in result.stderr
            assert len([one async for one in client.bulk_actions()]) == actions


async def search_for_the_address(api: Api, client: Client) -> None:
    await client.create("mail", payload={"to": ADDRESS}, key=ADDRESS, delay=60)
    await client.cancel_by_key("mail", ADDRESS)
    for field in ("text", "payload_contains", "key", "name_contains", "error_contains"):
        where: Any = {field: ADDRESS}
        action = await client.create_bulk_action(BulkKind.CANCEL_EXECUTIONS, labels={"a": "", "b": "c"}, **where)
    await client.cancel_bulk_action(action.id)
    finish_actions(api)


async def test_no_table_keeps_the_text_that_was_searched_for(api: Api) -> None:
    async with Client([api.address]) as client:
        await search_for_the_address(api, client)
        where: Any = {"arguments": {"to": ADDRESS}, "handler": "mail", "request_id": "erase"}
        await client.create_bulk_action(BulkKind.DELETE_JOBS, **where)
        finish_actions(api)
        repeated = await client.create_bulk_action(BulkKind.DELETE_JOBS, **where)
    assert repeated.changed == 1
    assert repeated.filter == {"namespace": "default", "handler": "mail", "arguments": {"to": "(hidden)"}}
    assert not tables_with_address(api)
