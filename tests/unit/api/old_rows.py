"""Serves a state with rows that an earlier release wrote."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from raftsched.client import Client
from tests.unit.api.support import Api, running_api
from tests.unit.state.support.sealed import SealedNode


@asynccontextmanager
async def serving_converted(old: SealedNode) -> AsyncIterator[tuple[Api, Client]]:
    """Converts the state, whose directory must be named "state", and runs a node on it."""
    with old.converted() as node:
        node.machine.commit()
    async with running_api(old.directory.parent) as api, Client([api.address]) as client:
        api.core.now_ms = old.now_ms
        yield api, client
