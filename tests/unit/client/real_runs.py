"""Runs handlers against a real node, and waits for their executions."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from raftsched.client import Client, Execution, ExecutionState, Worker
from tests.unit.client.scripted_cluster import serving
from tests.waiting import eventually


@asynccontextmanager
async def running(node: str, queue: str, **handlers: Callable[..., Any]) -> AsyncIterator[Client]:
    """Serves these handlers on `queue`, and yields a client."""
    worker = Worker([node], queues=[queue])
    for name, function in handlers.items():
        worker.handler(name)(function)
    async with Client([node]) as client, serving(worker):
        yield client


async def finished(client: Client, job_id: int, *states: ExecutionState) -> Execution:
    """Returns the job's execution once it is in one of `states`, by default SUCCEEDED or DEAD_LETTER."""
    states = states or (ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER)

    async def found() -> list[Execution]:
        return [execution async for execution in client.executions(job_id) if execution.state in states]

    return await client.get_execution((await eventually(found, f"job {job_id} has an execution in {states}"))[0].id)
