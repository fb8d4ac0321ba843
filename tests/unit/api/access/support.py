"""Sets up a node that enforces roles, with the same kinds of resources in the namespaces "shop" and "bank"."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from raftsched.client import AccessMode, Calendar, Client, JobSpec, Node, Role
from raftsched.v1 import alert_pb2, alert_pb2_grpc, bulk_pb2, bulk_pb2_grpc, event_pb2, event_pb2_grpc
from tests.unit.api.support import START_MS, Api, running_api
from tests.waiting import DEADLINE_S

NOW = datetime.fromtimestamp(START_MS / 1000, UTC)


@dataclass
class Teams:
    api: Api
    admin: Client
    admin_token: str
    stack: AsyncExitStack
    # The ids of each namespace's resources, by kind.
    ids: dict[str, dict[str, int]]
    tokens: list[str] = field(default_factory=list)

    async def token(self, role: Role, namespace: str = "shop", **settings: Any) -> str:
        """Creates a token, and returns its secret. The tokens are named t1, t2 and so on."""
        created = await self.admin.create_token(f"t{len(self.tokens) + 1}", role, namespace=namespace, **settings)
        self.tokens.append(created.token)
        return created.token

    async def client(self, role: Role, namespace: str = "shop", **settings: Any) -> Client:
        return await self.using(await self.token(role, namespace, **settings), namespace or "shop")

    async def using(self, token: str, namespace: str = "shop", **settings: Any) -> Client:
        return await self.stack.enter_async_context(Client([self.api.address], namespace, token=token, **settings))


def bearer(token: str) -> tuple[tuple[str, str], ...]:
    return (("authorization", f"Bearer {token}"),)


async def watching(api: Api, token: str) -> Any:
    """Opens an event stream, and waits until it has started."""
    request = event_pb2.WatchEventsRequest()
    stream = event_pb2_grpc.EventServiceStub(api.channel).WatchEvents(
        request, metadata=bearer(token), timeout=DEADLINE_S
    )
    await stream.read()
    return stream


@asynccontextmanager
async def two_teams(path: Path) -> AsyncIterator[Teams]:
    async with running_api(path) as api, AsyncExitStack() as stack:
        ids = {namespace: await _fill(api, namespace) for namespace in ("bank", "shop")}
        async with Client([api.address]) as anybody:
            token = (await anybody.create_token("root", Role.ADMIN)).token
            await anybody.set_access_mode(AccessMode.ENFORCE)
        admin = await stack.enter_async_context(Client([api.address], "shop", token=token))
        yield Teams(api, admin, token, stack, ids)


async def _fill(api: Api, namespace: str) -> dict[str, int]:
    """Creates a namespace's resources. Every name and text contains the namespace, so that a leak is easy to detect."""
    core, handler = api.core, f"{namespace}.handler"
    rule = alert_pb2.AlertRule(namespace=namespace, name=f"{namespace}-rule", kind=alert_pb2.ALERT_KIND_DEAD_LETTER)
    await alert_pb2_grpc.AlertServiceStub(api.channel).PutAlertRule(alert_pb2.PutAlertRuleRequest(rule=rule))
    async with Client([api.address], namespace, caller=f"{namespace}-caller") as client:
        await client.create(handler, name=f"{namespace}-once", payload=namespace)
        core.fire()
        leased = core.lease(session := core.open_session(f"{namespace}-worker"))
        core.fail(leased, error=f"{namespace} error")
        job = await client.create(handler, name=f"{namespace}-job", cron="0 2 * * *")
        workflow = await client.create_workflow([Node(f"{namespace}-step", JobSpec(handler, cron="0 3 * * *"))])
        backfill = await client.create_backfill(job.id, NOW - timedelta(days=3), NOW - timedelta(days=1))
        await client.put_calendar(Calendar(f"{namespace}-days", dates=[NOW.date()]))
        await client.create_token(f"{namespace}-token", Role.VIEWER, namespace=namespace)
        core.close_session(session)
    action = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_RESUME_JOBS, jobs={"namespace": namespace}, all=True)
    bulk = await bulk_pb2_grpc.BulkServiceStub(api.channel).CreateBulkAction(
        bulk_pb2.CreateBulkActionRequest(action=action)
    )
    return {
        "job": job.id,
        "execution": leased.executions[0],
        "workflow": workflow.id,
        "backfill": backfill.id,
        "bulk": bulk.action.id,
    }
