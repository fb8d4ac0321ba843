"""A role that cannot register schedules is no error for an application that has none."""

import logging
from typing import NoReturn

import pytest

from raftsched.client.errors import PermissionDenied
from raftsched.client.tasks.schedules import Registrar, keep_registered


async def test_a_denied_round_without_schedules_is_no_error(caplog: pytest.LogCaptureFixture) -> None:
    async def denied() -> NoReturn:
        raise PermissionDenied("needs the role editor")

    with caplog.at_level(logging.DEBUG, "raftsched"):
        await keep_registered(Registrar({"shop.mail": None}, "shop", is_unique=True), denied)
    assert [one.levelname for one in caplog.records if "not registered" in one.message] == ["DEBUG"]
