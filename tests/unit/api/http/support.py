"""The HTTP port of a node in this process, and a client for it."""

import asyncio
import io
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
from yarl import URL

from raftsched.api.credential_reload import https_context
from raftsched.api.http.listener import open_listener
from raftsched.api.http.server import HttpServer
from raftsched.node.auth_settings import AuthSettings
from raftsched.node.config import NodeConfig, TlsFiles
from raftsched.node.credentials.files import watch_https
from raftsched.node.http_settings import HttpSettings
from tests.unit.api.support import Api
from tests.waiting import DEADLINE_S

NIGHTLY = {"handler": "reports.nightly", "cron_expr": "0 2 * * *"}
AT_ONCE = {"handler": "mail.send", "delay": "0s"}


@dataclass
class Response:
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def refusal(self) -> tuple[int, str]:
        assert self.headers["Content-Type"] == "application/problem+json", self.body
        assert self.json["status"] == self.status
        return self.status, self.json["reason"]


class Http:
    def __init__(self, api: Api, server: HttpServer, url: str, session: aiohttp.ClientSession) -> None:
        self.core = api.core
        self.server = server
        self.url = url
        self.session = session

    async def send(self, line: str, body: Any = None, **headers: str) -> Response:
        """Sends a request such as "GET /api/jobs". A body of bytes is sent unchanged, and `if_match=` sets If-Match."""
        verb, path = line.split()
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        named = {name.replace("_", "-"): text for name, text in {"content_type": "application/json", **headers}.items()}
        url = URL(self.url + path, encoded=True)
        async with self.session.request(verb, url, data=data and io.BytesIO(data), headers=named) as received:
            return Response(received.status, received.headers, await received.read())

    async def ok(self, line: str, body: Any = None, **headers: str) -> Any:
        response = await self.send(line, body, **headers)
        assert response.status in (200, 201), response.body
        return response.json

    @asynccontextmanager
    async def raw(self, data: bytes) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """Opens a connection and sends these bytes."""
        reader, writer = await asyncio.open_connection("127.0.0.1", URL(self.url).port)
        try:
            writer.write(data)
            async with asyncio.timeout(DEADLINE_S):
                yield reader, writer
        finally:
            writer.transport.abort()


async def read_response(reader: asyncio.StreamReader) -> Response:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().splitlines()
    headers = dict(line.split(": ", 1) for line in lines)
    return Response(int(first.split()[1]), headers, await reader.readexactly(int(headers["Content-Length"])))


@asynccontextmanager
async def serving_http(
    api: Api, *, tls: TlsFiles | None = None, auth: AuthSettings | None = None, **settings: Any
) -> AsyncIterator[Http]:
    http = HttpSettings(listen="127.0.0.1:0", **settings)
    config = NodeConfig(
        1, Path("unused"), api.address, {1: api.address}, tls=tls, http=http, auth=auth or AuthSettings()
    )
    listener = open_listener(config, https_context(watch_https(http)))
    assert listener is not None
    server = HttpServer(api.core, api.server, config, listener)
    await server.start()
    try:
        async with aiohttp.ClientSession() as session:
            yield Http(api, server, listener.url, session)
    finally:
        await server.stop()
