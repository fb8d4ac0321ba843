"""A fixture that gives each test its own HTTP server."""

from collections.abc import AsyncIterator

import pytest

from tests.unit.api.http.support import Http, serving_http
from tests.unit.api.support import Api


@pytest.fixture
async def http(api: Api) -> AsyncIterator[Http]:
    async with serving_http(api) as http:
        yield http
