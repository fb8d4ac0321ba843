"""A limit's circuit breaker in the files of `raftsched apply`."""

import asyncio
from pathlib import Path

from tests.unit.api.support import running_api
from tests.unit.cli.apply.support import refusal
from tests.unit.cli.conftest import CommandLine

WITHOUT = b"application: shop\nlimits:\n  queue:\n    q:\n      concurrency: 2\n"
WITH = WITHOUT + b"      circuit_breaker: true\n  handler:\n    '*': {circuit_breaker: true}\n"


def breakers(cli: CommandLine) -> dict[str, bool]:
    return {one["name"]: one["circuit_breaker"] for one in cli.document("limit", "list")["limits"]}


async def test_breakers_are_planned_applied_and_removed(tmp_path: Path) -> None:
    def check(cli: CommandLine) -> None:
        cli.text("apply", "-", given=WITHOUT)
        assert "circuit_breaker: false -> true" in cli.text("apply", "-", "--dry-run", given=WITH)
        assert breakers(cli) == {"q": False}
        cli.text("apply", "-", given=WITH)
        assert breakers(cli) == {"q": True, "*": True}
        assert cli.text("apply", "-", given=WITH) == "2 unchanged\n"
        assert "circuit_breaker: true -> false" in cli.text("apply", "-", "--prune", given=WITHOUT)
        assert breakers(cli) == {"q": False}
        _, error = cli.failure("apply", "-", given=WITH.replace(b"handler", b"tenant"))
        assert error["message"].startswith('-:8: limits.tenant."*".circuit_breaker: ')

    async with running_api(tmp_path) as api:
        await asyncio.to_thread(check, CommandLine(api.address))


async def test_only_a_handler_can_ignore_streaks(tmp_path: Path) -> None:
    def check(cli: CommandLine) -> None:
        cli.text("apply", "-", given=WITH)
        ignoring = WITH.replace(b"{circuit_breaker", b"{ignore_streaks")
        assert "ignore_streaks: false -> true" in cli.text("apply", "-", given=ignoring)
        assert cli.text("apply", "-", given=ignoring) == "2 unchanged\n"

    assert "ignore_streaks" in refusal("limits: {queue: {q: {ignore_streaks: true}}}")
    async with running_api(tmp_path) as api:
        await asyncio.to_thread(check, CommandLine(api.address))


def test_the_option_is_a_boolean() -> None:
    assert "limits.queue.q.circuit_breaker" in refusal("limits: {queue: {q: {circuit_breaker: 5}}}")
