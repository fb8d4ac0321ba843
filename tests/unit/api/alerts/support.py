"""Helpers that create dead letters to raise alerts, and run the delivery loop."""

import asyncio

from raftsched.api.alerts import delivery_loop
from raftsched.api.alerts.sender import Sender
from raftsched.client import AlertDelivery, Client
from raftsched.internal.v1 import command_pb2
from raftsched.node.alerts.settings import AlertSettings
from tests.unit.api.support import LocalCore
from tests.unit.state.support.machines import create_command, wrapped
from tests.waiting import eventually


def make_dead_letters(core: LocalCore, *names: str) -> None:
    core.apply(wrapped(create_command(len(names), names=names)))
    core.fire()
    leased, fail = core.lease(core.open_session()), command_pb2.Fail()
    for execution in leased.executions:
        fail.failures.add(token=leased.token, execution=execution, error="boom", permanent=True)
    core.apply(wrapped(fail))
    core.machine.commit()


async def deliver(core: LocalCore, client: Client, attempts: int, *allowed: str) -> list[AlertDelivery]:
    """Runs a new delivery loop until the given number of attempts is recorded. Returns the deliveries, oldest first."""
    sender = Sender(AlertSettings(allowed), "test")
    task = asyncio.create_task(
        delivery_loop.DeliveryLoop(core, sender, node_id=1, leads=lambda: True, wall_ms=lambda: core.now_ms).run()
    )
    found: list[AlertDelivery] = []

    async def are_on_record() -> bool:
        found[:] = [one async for one in client.alert_deliveries("ops", linearizable=True)]
        return sum(one.attempt_count for one in found) >= attempts

    try:
        await eventually(are_on_record, f"{attempts} attempts are on record")
        return found[::-1]
    finally:
        task.cancel()
        await asyncio.wait([task])
