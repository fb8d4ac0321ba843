"""Registers the schedules with Temporal in concurrent calls, and runs a worker of its Python SDK."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

from temporalio import workflow
from temporalio.client import Client, Schedule, ScheduleActionStartWorkflow, ScheduleAlreadyRunningError, ScheduleSpec
from temporalio.service import RPCError, RPCStatusCode
from temporalio.worker import PollerBehaviorAutoscaling, UnsandboxedWorkflowRunner, Worker

from bench.schedules.records import record_start, registering

_QUEUE = "reminders"
# Temporal has no call that creates several schedules.
_CONCURRENT_CALLS = 16
# The server sets a schedule's timer in the background, and `describe` waits for that. Without this backpressure, the
# server would still work off a backlog in the idle window and at the due time.
_DESCRIBE_EVERY = 20
# The SDK reports its own timeout as CANCELLED.
_OVERLOADED = (
    RPCStatusCode.CANCELLED,
    RPCStatusCode.DEADLINE_EXCEEDED,
    RPCStatusCode.RESOURCE_EXHAUSTED,
    RPCStatusCode.UNAVAILABLE,
)


@workflow.defn
class Remind:
    @workflow.run
    async def run(self, user: int) -> None:
        # A real application would need an activity for this effect, which costs the server several more writes.
        record_start(user)


async def register(client: Client, cron: str, users: Iterator[int]) -> None:
    for user in users:
        action = ScheduleActionStartWorkflow(Remind.run, user, id=f"remind-{user}", task_queue=_QUEUE)
        name, schedule = f"{user}/daily", Schedule(action, ScheduleSpec(cron_expressions=[cron]))
        await retried(partial(client.create_schedule, name, schedule))
        if user % _DESCRIBE_EVERY == 0:
            await retried(client.get_schedule_handle(name).describe)


async def retried(call: Callable[[], Awaitable[object]]) -> None:
    """Repeats the call for as long as the server is overloaded."""
    while True:
        try:
            await call()
            return
        except ScheduleAlreadyRunningError:
            # An earlier call has timed out, but took effect.
            return
        except RPCError as error:
            if error.status not in _OVERLOADED:
                raise
        await asyncio.sleep(0.1)


async def main() -> None:
    client = await Client.connect(os.environ["BENCH_ADDRESS"])
    with registering() as (cron, users):
        await asyncio.gather(*(register(client, cron, users) for _ in range(_CONCURRENT_CALLS)))
    await Worker(
        client,
        task_queue=_QUEUE,
        workflows=[Remind],
        workflow_runner=UnsandboxedWorkflowRunner(),
        workflow_task_poller_behavior=PollerBehaviorAutoscaling(),
    ).run()


if __name__ == "__main__":
    asyncio.run(main())
