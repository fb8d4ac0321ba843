"""A result keeps its encoding from the worker's Ack to the reader."""

from pathlib import Path

import pytest

from raftsched.api.http.mapping.writing import document_of
from raftsched.client import Client, InvalidField, JobSpec
from raftsched.client.messages.results import encode_result, encoding_of
from raftsched.dispatch.worker_messages import ack_commands
from raftsched.model.errors import ProtocolViolation
from raftsched.model.limits import RESULT_MAX_BYTES
from raftsched.v1 import execution_pb2, worker_pb2
from tests.unit.api.support import running_api

VALUES = ["12", None, "", b"", b"\xff", {"a": 1}, "a"]


def ack_of(token: int, ids: list[int], results: list[bytes]) -> worker_pb2.Ack:
    ack, times = worker_pb2.Ack(), [1] * len(ids)
    ack.leases.add(
        token=token,
        execution_ids=ids,
        started_ms=times,
        ended_ms=times,
        results=results,
        result_encodings=map(encoding_of, results),
    )
    return ack


async def test_results_are_stored_read_and_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.dispatch.worker_messages.COMPLETED_AT_ONCE", 3)
    results = [bytes(RESULT_MAX_BYTES + 1), *map(encode_result, VALUES)]
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        await client.create_many([JobSpec("h")] * len(results))
        api.core.fire()
        leased = api.core.lease(api.core.open_session())
        ids = sorted(leased.executions, reverse=True)
        for command, _ in ack_commands(ack_of(leased.token, ids, results)):
            api.core.apply(command)
        assert [await client.get_value(one, linearizable=True) for one in ids[1:]] == VALUES
        assert await client.get_value(ids[1], str) == "12"
        assert type(await client.get_result(ids[1])) is bytes
        with pytest.raises(InvalidField, match="cannot be read as str"):
            await client.get_value(ids[5], str)
        with pytest.raises(InvalidField, match="must be str, bytes or object"):
            await client.get_value(ids[1], int)
        table = api.core.machine.view().tables.execution_blocks
        assert api.core.machine.view().entries(table) > 0
        for one in ids:
            await client.delete((await client.get_execution(one)).job_id)
        assert api.core.machine.view().entries(table) == 0


def test_an_unknown_encoding_is_dropped_and_a_surplus_one_refused() -> None:
    ack = ack_of(1, [1], [b"a"])
    ack.leases[0].result_encodings[0] = 300  # type: ignore[call-overload]
    assert ack_commands(ack)[0][0].ack.blocks[0].result_encodings == b"\0"
    ack.leases[0].result_encodings.append(execution_pb2.RESULT_ENCODING_TEXT)
    with pytest.raises(ProtocolViolation, match="2 values for 1 results"):
        ack_commands(ack)


@pytest.mark.parametrize(("text", "parsed"), [("12", 12), ("", None)])
def test_rest_gives_the_exact_text_beside_the_parsed_value(text: str, parsed: object) -> None:
    document = document_of(execution_pb2.GetResultResponse(result=text.encode(), encoding="RESULT_ENCODING_TEXT"))
    assert (document["encoding"], document["result_text"], document["result"]) == ("TEXT", text, parsed)
