"""A leased execution that makes the calls of ChildService."""

from dataclasses import dataclass
from typing import Any

from raftsched.client import Client
from raftsched.internal.v1 import command_pb2
from raftsched.model.retry import WAITING_CLASS
from raftsched.v1 import child_pb2, child_pb2_grpc
from tests.unit.api.access.support import bearer
from tests.unit.api.support import Api

PART = {"handler": "part", "queue": "parts"}


@dataclass
class Parent:
    """Makes the calls of a running handler."""

    api: Api
    job: int
    execution: int
    token: int
    secret: str = ""

    async def call(self, name: str, **fields: Any) -> Any:
        kind = getattr(child_pb2, f"{name}Request")
        own = {"execution_id": self.execution, "token": self.token, "upload": 1, "last": True}
        request = kind(**{key: value for key, value in own.items() if key in kind.DESCRIPTOR.fields_by_name} | fields)
        method = getattr(child_pb2_grpc.ChildServiceStub(self.api.channel), name)
        return await method(request, metadata=bearer(self.secret) if self.secret else ())

    async def spawn(self, *jobs: dict[str, Any], **fields: Any) -> list[int]:
        spawned = await self.call("SpawnChildren", jobs=jobs, **fields)
        return [child.job_id for child in (await self.call("ListChildren", spawn=spawned.spawn)).children]

    async def suspend(self, **wait: Any) -> None:
        assert (await self.call("CheckWait", **wait)).outcome == child_pb2.WAIT_OUTCOME_SUSPEND
        snooze = command_pb2.FailedExecution(
            execution=self.execution, token=self.token, snooze=True, retry_after_ms=1, error_classes=[WAITING_CLASS]
        )
        self.api.core.apply(command_pb2.Command(fail={"failures": [snooze]}))
        self.api.core.machine.commit()


async def start(api: Api, client: Client, **settings: Any) -> Parent:
    job = await client.create("parent", queue="parents", **settings)
    api.core.fire()
    leased = api.core.lease(api.core.open_session(queues=("parents",)), ("parents",))
    return Parent(api, job.id, leased.executions[0], leased.token)
