"""The transport's sends follow the rules of the native handler that makes them."""

import asyncio

import pytest

from raftsched.client import Client, Context, JobFailed, Worker
from tests.unit.celery.support import application
from tests.unit.client.conftest import node as node
from tests.waiting import DEADLINE_S


async def test_a_flow_does_not_repeat_a_celery_send(node: str) -> None:
    app = Worker([node], queues=["celery-flow"])
    with application(broker_url=f"raftsched://{node}?send_timeout=60") as celery:

        @app.handler("celery-flow")
        def flow(context: Context) -> None:
            context.step("welcome", lambda: celery.send_task("welcome", queue="celery-mail").id)
            context.sleep(0.1)
            celery.send_task("receipt", queue="celery-mail")
            context.sleep(0.1)

        async with Client([node]) as client:
            job = await client.create("celery-flow", queue="celery-flow")
            serving = asyncio.create_task(app.serve())
            try:
                with pytest.raises(JobFailed, match="sends receipt outside of a step"):
                    await client.wait_value(job, timeout=DEADLINE_S)
            finally:
                app.stop()
                await serving
            assert (await client.get_queue("celery-mail", linearizable=True)).ready == 2
