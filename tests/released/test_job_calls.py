"""Delays and partial updates, sent to nodes of the previous release."""

import asyncio

import pytest

from raftsched.client import Client, IdempotencyConflict, JobSpec, Node
from tests.released.mixed import MixedCluster
from tests.unit.api.create_forms import FORMS
from tests.unit.api.partial_updates import HOUR, check_partial_updates


def test_the_client_makes_up_for_the_old_nodes(cluster: MixedCluster, old: str) -> None:
    async def create(client: Client, spec: JobSpec, key: str) -> list[int]:
        return [
            (await client.create_spec(spec, request_id=key)).id,
            *await client.create_many([JobSpec("h"), spec], request_id=key),
            (await client.create_workflow([Node("a", spec), Node("b", spec)], request_id=f"workflow {key}")).id,
        ]

    async def call() -> None:
        async with Client([*cluster.addresses.values()]) as client:
            for number, spec in enumerate(FORMS):
                assert await create(client, spec, str(number)) == await create(client, spec, str(number))
            await client.create("h", delay=HOUR, request_id="r")
            with pytest.raises(IdempotencyConflict):
                await client.create("h", delay=2 * HOUR, request_id="r")
            await check_partial_updates(client)

    cluster.start_all(old)
    asyncio.run(call())
