"""Whichever way a flow sends between its steps, it sends once, or is refused: rule J17."""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched import App, Context, JobSpec, Node
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import LocalCluster


@dataclass
class Shop:
    # Sends a receipt, with this request id.
    send: Callable[[str | None], object]
    run: Callable[[Callable[[Context], None]], tuple[str, int]]


@pytest.fixture(params=["asend", "send_many", "trigger", "create_workflow", "trigger_workflow", "outbox"])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    app, receipts = App(), list[None]()
    outbox = Outbox(metadata := sql.MetaData())
    metadata.create_all(engine := sql.create_engine(f"sqlite:///{tmp_path}/shop.db"))

    @app.task(name="receipt")
    def receipt() -> None:
        receipts.append(None)

    def add(request_id: str | None) -> None:
        with engine.begin() as connection:
            outbox.add(connection, receipt.prepare(), request_id=request_id)

    def run(flow: Callable[[Context], None]) -> tuple[str, int]:
        """Returns the flow's last state, and the number of receipts."""
        flows = App()
        flows.handler("flow")(flow)
        cluster.add_worker(flows)
        job = client.create("flow")
        cluster.advance(60)
        outbox.relay(engine, client).hand_over()
        cluster.advance(60)
        return client.get(job.id).state.name, len(receipts)

    with LocalCluster(app, raise_errors=False) as cluster:
        client, yearly = cluster.client, JobSpec("receipt", payload={}, cron="0 0 1 7 *")
        job, workflow = client.create_spec(yearly), client.create_workflow([Node("first", yearly)])
        ways: dict[str, Callable[[str | None], object]] = {
            "asend": lambda key: asyncio.run(receipt.using(request_id=key).asend()),
            "send_many": lambda key: app.send_many([receipt.prepare()], request_id=key),
            "trigger": lambda key: client.trigger(job.id, request_id=key),
            "create_workflow": lambda key: client.create_workflow([Node("a", receipt.prepare().spec)], request_id=key),
            "trigger_workflow": lambda key: client.trigger_workflow(workflow.id, request_id=key),
            "outbox": add,
        }
        yield Shop(ways[request.param], run)
    engine.dispose()


def test_a_wait_after_a_loose_send_is_refused(shop: Shop) -> None:
    def flow(ctx: Context) -> None:
        shop.send(None)
        ctx.sleep(10)

    assert shop.run(flow) == ("DEAD_LETTER", 1)


@pytest.mark.parametrize("in_step", [True, False])
def test_a_send_in_a_step_or_with_a_request_id_is_made_once(shop: Shop, in_step: bool) -> None:
    def send() -> None:
        shop.send(None)

    def flow(ctx: Context) -> None:
        if in_step:
            ctx.step("receipt", send)
        else:
            shop.send("receipt-7")
        ctx.sleep(10)

    assert shop.run(flow) == ("SUCCEEDED", 1)
