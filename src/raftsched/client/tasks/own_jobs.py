"""Reads a task's job by its id, and finds no job of another task."""

from typing import TYPE_CHECKING, Any

from raftsched.client.errors import JobNotFound
from raftsched.client.messages import removed
from raftsched.client.messages.convert import job_value
from raftsched.client.types.values import Job
from raftsched.v1 import job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client


class OneTasksClient:
    """A client that finds only the jobs of one handler. A job's id may come from a URL, and be any other job's."""

    def __init__(self, client: "Client", handler: str) -> None:
        self._client = client
        self._handler = handler

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    async def get(self, job_id: int | str, *, linearizable: bool = False) -> Job:
        try:
            job = await self._client.get(job_id, linearizable=linearizable)
            if job.handler == self._handler:
                return job
        except JobNotFound as error:
            if not removed.has_succeeded(error) or removed.is_of_handler(error, self._handler):
                raise
        raise JobNotFound(f"The task {self._handler} has no job {job_id}.", metadata={"job_id": str(job_id)})


async def job_of_task(client: "Client", handler: str, job_id: int) -> Job:
    try:
        return await OneTasksClient(client, handler).get(job_id, linearizable=True)
    except JobNotFound as error:
        if not removed.has_succeeded(error):
            raise
    return job_value(job_pb2.Job(id=job_id, state=job_pb2.JOB_STATE_SUCCEEDED))
