"""A replay can keep the progress of its dead letter."""

import pytest

from raftsched.client import BulkKind, Client, InvalidField
from raftsched.internal.v1 import command_pb2
from tests.unit.api.http.support import serving_http
from tests.unit.api.support import Api


async def dead_letter_with_progress(api: Api, client: Client) -> None:
    await client.create("h")
    api.core.fire()
    token = api.core.lease(api.core.open_session()).token
    report, failure = command_pb2.Command(), command_pb2.Command()
    report.keep_notes.notes.add(token=token, execution_id=1).progress.value = b"7"
    failure.fail.failures.add(token=token, execution=1, permanent=True, error="no route")
    api.core.apply(report)
    api.core.apply(failure)


@pytest.mark.parametrize("keeps", [False, True])
async def test_the_first_replay_decides_whether_the_lease_has_the_progress(api: Api, keeps: bool) -> None:
    async with Client([api.address]) as client:
        await dead_letter_with_progress(api, client)
        assert await client.replay([1], keep_progress=keeps) == await client.replay([1], keep_progress=not keeps)
        leased = api.core.lease(api.core.open_session())
        assert {one: row.value for one, row in leased.progress.items()} == ({2: b"7"} if keeps else {})
        with pytest.raises(InvalidField, match="only for REPLAY_DEAD_LETTERS"):
            await client.create_bulk_action(BulkKind.DISCARD_DEAD_LETTERS, all=True, keep_progress=True)
        with pytest.raises(InvalidField, match="only for REPLAY_DEAD_LETTERS"):
            await client.create_bulk_action(BulkKind.DISCARD_DEAD_LETTERS, all=True, afresh=True)
        with pytest.raises(InvalidField, match="keep_progress"):
            await client.create_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, all=True, keep_progress=True, afresh=True)


@pytest.mark.parametrize(
    ("option", "progress"), [({}, {}), ({"keep_progress": False}, {}), ({"keep_progress": True}, {2: b"7"})]
)
async def test_rest_keeps_the_progress_only_on_request(
    api: Api, option: dict[str, bool], progress: dict[int, bytes]
) -> None:
    async with Client([api.address]) as client, serving_http(api) as http:
        await dead_letter_with_progress(api, client)
        response = await http.ok("POST /api/dead-letter:replay", {"execution_ids": ["1"], **option})
        assert response["new_execution_ids"] == ["2"]
        leased = api.core.lease(api.core.open_session())
        assert [*leased.executions] == [2]
        assert {one: row.value for one, row in leased.progress.items()} == progress
