"""The previous release's worker runs a payload whose trailer has a time zone and a model's unset fields."""

import asyncio
from datetime import datetime
from zoneinfo import ZoneInfo

import pydantic
import pytest

from raftsched.client import App
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import output_of
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.cluster

# Serves until the given job has a result.
PROGRAM = """
import asyncio, sys
from datetime import datetime
import pydantic
from raftsched.client import Worker

address, job_id = sys.argv[1:]
app = Worker([address])

class Meeting(pydantic.BaseModel):
    start: datetime
    room: str = "lobby"

@app.task(name="invite")
def invite(meeting: Meeting) -> str:
    return f"{meeting.start.isoformat()} {meeting.room}"

async def main():
    serving = asyncio.create_task(app.serve())
    await invite.sent(int(job_id)).aresult(DEADLINE_S)
    app.stop()
    await serving

asyncio.run(main())
""".replace("DEADLINE_S", str(DEADLINE_S))


class Meeting(pydantic.BaseModel):
    start: datetime
    room: str = "lobby"


@pytest.mark.parametrize("cluster", [{"nodes": 1}], indirect=True)
async def test_it_sees_the_utc_offset_and_the_default(cluster: MixedCluster, old: str) -> None:
    cluster.start_all(NEW)
    app = App([address := cluster.addresses[1]], send_timeout=DEADLINE_S)

    @app.task(name="invite")
    def invite(meeting: Meeting) -> str:
        raise AssertionError(f"only the earlier release runs {meeting}")

    meeting = Meeting(start=datetime(2030, 7, 1, 9, tzinfo=ZoneInfo("Europe/Berlin")))
    payload = invite.prepare(meeting).spec.payload
    assert payload.rstrip() != payload
    sent = await invite.asend(meeting)
    await asyncio.to_thread(output_of, old, "-c", PROGRAM, address, sent.job_id)
    assert await sent.aresult(DEADLINE_S) == "2030-07-01T09:00:00+02:00 lobby"
