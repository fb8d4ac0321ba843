"""A limit's circuit breaker over REST."""

import pytest

from tests.unit.api.http.support import Http

BREAKER = {"circuit_breaker": True}
ALL_HANDLERS = {"scope": "HANDLER", "name": "*", **BREAKER}


@pytest.mark.parametrize("path", ["handler/*", "handler/%2A", "queue/q", "tenant/acme"])
async def test_a_breaker_is_put_listed_and_deleted(http: Http, path: str) -> None:
    assert (await http.ok(f"PUT /api/limits/{path}", BREAKER))["circuit_breaker"] is True
    (listed,) = (await http.ok("GET /api/limits"))["items"]
    assert (listed["circuit_breaker"], listed["open_circuits"]) == (True, 0)
    await http.ok(f"DELETE /api/limits/{path}")
    assert (await http.ok("GET /api/limits"))["items"] == []


async def test_closing_says_that_no_circuit_was_open_and_needs_a_name(http: Http) -> None:
    assert (await http.ok("POST /api/circuits:close", {"worker": "web-2"}))["closed"] == 0
    for body in ({}, {"tenant": ""}, {"handler": "h", "queue": "q"}):
        assert (await http.send("POST /api/circuits:close", body)).status == 400


async def test_a_breaker_is_ensured(http: Http) -> None:
    for outcome in ("CREATED", "UNCHANGED"):
        assert (await http.ok("POST /api/limits:ensure", ALL_HANDLERS))["result"]["outcome"] == outcome


@pytest.mark.parametrize(("path", "value"), [("tenant/*", True), ("queue/q", "often")])
async def test_a_refusal_names_the_option(http: Http, path: str, value: object) -> None:
    response = await http.send(f"PUT /api/limits/{path}", {"circuit_breaker": value})
    assert (response.status, response.json["errors"][0]["pointer"]) == (400, "/circuit_breaker")
