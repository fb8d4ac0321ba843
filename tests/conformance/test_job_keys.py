"""Every SDK sends job keys with their settings, reports merged sends, and cancels by key."""

from datetime import timedelta

import pytest

from raftsched.client import Client
from tests.conformance.rules import rule
from tests.conformance.running import output, running
from tests.waiting import DEADLINE_S, eventually


@rule("C17")
@pytest.mark.cluster
async def test_sends_with_one_key_share_a_job(sdk: list[str], language: str, node: str) -> None:
    name = f"keys-{language}"
    async with (
        Client([node], namespace=name, timeout_s=DEADLINE_S) as client,
        running([*sdk, "worker"], [node], QUEUE=name, NAMESPACE=name) as worker,
    ):
        begun = await client.create("hold", queue=name, key="r", payload="no-such-file")
        await eventually(lambda: worker.lines, "the handler's start")
        printed = await output([*sdk, "keys", name], [node])
        a, b, c = [
            await client.get(job.id) async for job in client.list(namespace=name, queue="keys", linearizable=True)
        ]
        assert printed == [
            f"{a.id} false",  # a1, in a minute
            f"{a.id} true",  # a2, with a delay and max_delay of an hour, and a concurrency rate
            f"{a.id} true",  # another payload with the explicit key a, and if_waiting=keep
            f"{begun.id} true",  # the key r, with if_running=skip
            f"{b.id} {c.id} {b.id}",  # the batch b1, c1, b2
            "[]",  # another tenant's cancel of the key c
            f"[{c.id}]",  # a cancel of the key c
            "error INVALID_FIELD " + ("job.key" if language == "python" else "key"),  # an empty key
        ]
        assert (a.key, a.payload, a.sends, a.concurrency_rate_per_s) == ("a", b"a2", 3, 2.5)
        assert a.next_run_time == a.create_time + timedelta(hours=1)
        assert (b.key, b.payload, b.sends) == ("b", b"b2", 2)

        await client.create("hold", queue="keys", key="r", if_running="replace")
        await eventually(lambda: worker.lines[-1].startswith("stopped"), "the handler's stop")


@rule("C17")
@pytest.mark.cluster
async def test_a_send_fails_while_another_tenant_has_its_key(sdk: list[str], language: str, node: str) -> None:
    name = f"taken-{language}"
    async with Client([node], namespace=name, timeout_s=DEADLINE_S) as client:
        holder = await client.create("hold", queue="keys", key="a", tenant="other", payload="theirs")
        (printed,) = await output([*sdk, "keys", name], [node])
        assert printed.split()[:2] == ["error", "JOB_KEY_TAKEN"]
        assert (await client.get(holder.id, linearizable=True)).payload == b"theirs"
