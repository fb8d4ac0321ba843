"""Every SDK saves, pauses, lists and removes named schedules, including those that another language has saved."""

from datetime import UTC, datetime

import pytest

from raftsched.client import Client, Worker
from tests.conformance.rules import rule
from tests.conformance.running import output, running
from tests.waiting import DEADLINE_S

START = datetime(2040, 1, 3, 8, tzinfo=UTC)


@rule("C27")
@pytest.mark.cluster
async def test_named_schedules_are_saved_and_removed_by_name(sdk: list[str], language: str, node: str) -> None:
    name = f"schedules-{language}"

    @Worker([node], namespace=name).task(name="add", queue=name)
    def add(a: int, b: int) -> None: ...

    await add.recurring("user-7/a", cron="@yearly", paused=True).aschedule(0, 0)
    async with (
        Client([node], namespace=name, timeout_s=DEADLINE_S) as client,
        running([*sdk, "worker"], [node], QUEUE=name, NAMESPACE=name),
    ):
        start = str(int(START.timestamp()))
        assert await output([*sdk, "schedules", name, start], [node]) == [
            "none",  # a save of user-7/a, every 14 days in Berlin, which keeps the pause
            "true false",  # a resume of user-7/a, and of an unknown name
            start,  # the same save again
            "true",  # a pause of user-7/a
            start,  # the same save, as not paused
            "add@user-7/a add@user-7/b add@user-7/c",  # the list of user-7/, after a batch
            "true false",  # two removals of user-7/b
            "2",  # the removal of user-7/
            "error INVALID_FIELD changes[1].cron.time_zone",  # a batch with the zone Mars
            "error INVALID_FIELD prefix",  # the removal of user-7
        ]
        now, other = [one.job async for one in add.aschedules()]
        assert (other.name, other.cron, other.time_zone) == ("add@user-70/a", "@every 14d", "Europe/Berlin")
        assert (await client.wait_result(now.id)).replace(b" ", b"") == b'{"sum":5}'
        assert await add.aunschedule("user-70/a")
