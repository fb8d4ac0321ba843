"""Provides the `teams` fixture: a node that enforces roles."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.unit.api.access.support import Teams, two_teams


@pytest.fixture
async def teams(tmp_path: Path) -> AsyncIterator[Teams]:
    async with two_teams(tmp_path) as teams:
        yield teams
