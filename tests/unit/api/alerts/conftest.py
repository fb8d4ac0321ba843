"""Fixtures: a node with an alert channel, and a receiver for its webhooks."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from raftsched.api.server import ApiServer
from raftsched.client import AlertKind, Client
from raftsched.node.alerts.settings import AlertSettings
from tests.unit.api.support import LocalCore
from tests.webhook_receiver import Receiver, receiving


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with receiving() as receiver:
        yield receiver


@pytest.fixture
def core(tmp_path: Path) -> Iterator[LocalCore]:
    core = LocalCore(tmp_path)
    yield core
    core.machine.close()


@pytest.fixture
async def client(core: LocalCore, receiver: Receiver) -> AsyncIterator[Client]:
    """A client of a node that has the channel "ops" and a rule for dead letters."""
    server = ApiServer(core, listen="127.0.0.1:0", alerts=AlertSettings((f"{receiver.origin}/hooks",)))
    try:
        async with Client([f"127.0.0.1:{await server.start()}"]) as client:
            await client.put_alert_channel("ops", url=receiver.url, secret=receiver.secret)
            await client.put_alert_rule("dead", AlertKind.DEAD_LETTER, channels=["ops"])
            yield client
    finally:
        await server.drain(0)
