"""Helpers for apply tests, which use the SDK against an in-process node whose clock and worker the test controls."""

import asyncio
from collections.abc import Awaitable, Collection, Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

from raftsched.client import Client, DependencyRule, Ensured, JobSpec, Node, WorkflowSpec
from raftsched.dispatch.worker_messages import lease_message
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.v1 import worker_pb2
from tests.unit.api.support import START_MS, Api

T = TypeVar("T")
MINUTE = timedelta(minutes=1)
START = datetime.fromtimestamp(START_MS / 1000, UTC)


def etl(*more: Node, **root: Any) -> WorkflowSpec:
    """Returns the workflow extract -> load -> mail, where mail runs whatever the outcome of load."""
    nodes = [
        Node("extract", JobSpec("extract", **(root or {"cron": "* * * * *"}))),
        Node("load", JobSpec("load"), depends_on=["extract"]),
        Node("mail", JobSpec("mail"), depends_on=["load"], rule=DependencyRule.ALL_DONE),
    ]
    return WorkflowSpec("etl", [*nodes, *more])


def downstream(name: str, *upstreams: int | str, **settings: Any) -> JobSpec:
    return JobSpec(name, name=name, depends_on=upstreams, **settings)


async def outcomes(client: Client, resources: Iterable[Any], *, dry_run: bool = False) -> dict[str, str]:
    """Applies the complete resource list of one application. Returns the outcomes by name."""
    results = await client.apply(resources, application="shop", prune=True, dry_run=dry_run)
    return {one.name: one.outcome for one in results}


def differences(result: Ensured) -> dict[str, tuple[str, str]]:
    return {one.field: (one.before, one.after) for one in result.differences}


def lease(api: Api, after_s: int = 0) -> Leased:
    """Advances the clock, and leases everything that is due."""
    api.core.now_ms += after_s * 1000
    api.core.fire()
    return api.core.lease(api.core.open_session())


def handlers_in(leased: Leased) -> list[str]:
    """Returns the handler of each execution, as its worker receives it."""
    return [worker_pb2.JobKind.FromString(kind).handler for kind in leased.settings]


def run_all(api: Api, after_s: int = 0, failing: Collection[str] = ()) -> list[tuple[str, int]]:
    """Runs executions until none is ready. Returns each handler with its scheduled time, in seconds since the start."""
    api.core.now_ms += after_s * 1000
    ran = []
    while (leased := lease(api)).executions:
        each = zip(leased.executions, handlers_in(leased), leased.scheduled_for_ms, strict=True)
        for execution, handler, time_ms in each:
            ran.append((handler, (time_ms - START_MS) // 1000))
            (api.core.fail if handler in failing else api.core.succeed)(replace(leased, executions=[execution]))
    api.core.machine.commit()
    return ran


def received(api: Api, *, fails: bool = False) -> tuple[bytes, str]:
    """Runs the one execution that is ready."""
    leased = api.core.lease(api.core.open_session())
    (api.core.fail if fails else api.core.succeed)(leased)
    (payload,), (kind,) = leased.payloads, lease_message(leased)[0].lease_batch.kinds
    return payload, kind.content_type


def expire(api: Api) -> None:
    """Makes retention remove everything that has finished."""
    api.core.now_ms += 3_600_000
    for _ in range(5):
        api.core.apply(command_pb2.Command(reclaim=command_pb2.Reclaim(limit=1_000, age_ms=1_000)))
    api.core.machine.commit()


def declared_rows(api: Api) -> int:
    view = api.core.machine.view()
    return view.entries(view.tables.declared)


async def with_ticks(api: Api, call: Awaitable[T]) -> T:
    """Awaits a call while applying the entries that a leader would propose to finish pending work."""
    task = asyncio.ensure_future(call)
    while not (await asyncio.wait([task], timeout=0.01))[0]:
        await api.core.apply_nothing()
    return task.result()
