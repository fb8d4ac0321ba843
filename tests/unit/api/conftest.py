"""Fixtures that give each test its own in-process node."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftsched.client import Client
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api, running_api


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async with running_api(tmp_path) as api:
        yield api


@pytest.fixture
async def sdk(api: Api) -> AsyncIterator[Client]:
    async with Client([api.address]) as client:
        yield client


@pytest.fixture
async def harness(api: Api) -> AsyncIterator[Harness]:
    async with Client([api.address], caller="ann") as client:
        yield Harness(client, api.core)
