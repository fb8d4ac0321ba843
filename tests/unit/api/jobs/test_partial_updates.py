"""An update keeps every setting that it does not name."""

import pytest

from raftsched.client import Client, InvalidField
from tests.unit.api.jobs.partial_updates import END, HOUR, START, check_partial_updates
from tests.unit.api.support import Api


async def test_each_subfield_can_be_updated_alone(api: Api) -> None:
    async with Client([api.address]) as client:
        await check_partial_updates(client)


async def test_an_interval_keeps_its_phase_and_a_start_that_is_to_come(api: Api) -> None:
    async with Client([api.address]) as client:
        job = await client.create("h", every=HOUR)
        await client.pause(job.id)
        api.core.now_ms += 1_234
        await client.update(job.id, end=9 * HOUR)
        assert (await client.resume(job.id)).next_run_time == job.next_run_time
        later = await client.create("h", every=HOUR, start=START)
        assert (await client.update(later.id, every=2 * HOUR)).next_run_time == START
        assert (await client.update(later.id, cron="0 9 * * *")).start == START


async def test_a_part_that_the_schedule_cannot_have_is_refused(api: Api) -> None:
    async with Client([api.address]) as client:
        with pytest.raises(InvalidField, match="no cron or interval schedule"):
            await client.update((await client.create("h", delay=HOUR)).id, end=END)
        with pytest.raises(InvalidField, match="an interval has no such setting"):
            await client.update((await client.create("h", every=HOUR)).id, time_zone="Asia/Tokyo")
