"""A WSGI and an ASGI application. Loading this module makes a round trip, and so does each request."""

import json
import os
from collections.abc import Callable
from typing import Any

from tests.cluster.senders.tasks import open_other_channel, round_trip, round_trip_on_loop

open_other_channel()
_AT_LOAD = {"loader_pid": os.getpid(), "loader_job": round_trip()}


def wsgi(_environment: dict[str, Any], start_response: Callable[..., Any]) -> list[bytes]:
    body = _body(round_trip())
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


async def asgi(_scope: dict[str, Any], _receive: Callable[..., Any], send: Callable[..., Any]) -> None:
    body = _body(await round_trip_on_loop())
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": body})


def _body(job_id: int) -> bytes:
    return json.dumps({**_AT_LOAD, "pid": os.getpid(), "job": job_id}).encode()
