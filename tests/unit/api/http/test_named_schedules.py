"""Named schedules over REST. test_manual.py runs the ordinary calls."""

from typing import Any

import pytest

from tests.unit.api.http.support import Http

CHANGE = "POST /api/schedules:change"
SAVE = {"handler": "remind", "name": "user-7/a", "save": {"cron_expr": "@daily", "payload": {"user": 7}}}
REMOVE_ALL = {"handler": "remind", "name": "user-7/", "remove_all": True}


async def test_a_repeated_save_does_not_undo_a_removal(http: Http) -> None:
    await http.ok(CHANGE, {"changes": [SAVE]}, idempotency_key="first")
    (job,) = (await http.ok("GET /api/schedules?handler=remind&prefix=user-7/"))["items"]
    assert (job["name"], job["payload"]) == ("remind@user-7/a", {"user": 7})
    assert (await http.ok(CHANGE, {"changes": [REMOVE_ALL]}))["results"][0]["removed"] == 1
    await http.ok(CHANGE, {"changes": [SAVE]}, idempotency_key="first")
    assert (await http.ok("GET /api/schedules?handler=remind"))["items"] == []


@pytest.mark.parametrize(
    ("body", "pointer"),
    [
        ({"changes": [SAVE, SAVE | {"save": {"cron_expr": "@daily", "time_zone": "X"}}]}, "/changes/1/save/time_zone"),
        ({"changes": [REMOVE_ALL | {"name": "user-7"}]}, "/changes/0/name"),
        ({"changes": [REMOVE_ALL | {"cursor": "x"}]}, "/changes/0/cursor"),
        ({"changes": [REMOVE_ALL], "namespace": ""}, "/namespace"),
    ],
)
async def test_an_error_points_to_the_callers_key(http: Http, body: dict[str, Any], pointer: str) -> None:
    assert [error["pointer"] for error in (await http.send(CHANGE, body)).json["errors"]] == [pointer]
