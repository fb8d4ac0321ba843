"""A worker that has missed an order to stop gets the same order in response to its Started."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.v1 import job_pb2, worker_pb2
from raftsched.v1.worker_pb2 import CancelExecution, WorkerMessage
from tests.unit.dispatch.stream_support import SETTINGS, LoopOnlyCore
from tests.unit.state.support.flows import Flow
from tests.unit.state.support.machines import QUEUE, Node
from tests.unit.state.support.parents import CHILDREN


@pytest.fixture
def level() -> int:
    return levels.HIGHEST


@pytest.fixture
def node(tmp_path: Path, level: int) -> Iterator[Node]:
    node = Node(tmp_path, level=level)
    with closing(node.machine):
        yield node
        node.check()


async def orders_after_started(flow: Flow, token: int, *before: object) -> list[CancelExecution]:
    """Opens a new stream, and applies its Started in one entry with `before`. As in a node, results precede effects."""
    core, hub = LoopOnlyCore(), WorkerHub()
    core.machine, core.sessions = flow.node.machine, {flow.session}
    stream = WorkerStream(core, hub, SETTINGS)
    hello = worker_pb2.Hello(session=flow.session, queues=[QUEUE, CHILDREN], uses_exchanges=True)
    assert await stream.hello(WorkerMessage(hello=hello))
    leases = [worker_pb2.LeasedExecutions(token=token, execution_ids=[flow.id])]
    await stream.handle(WorkerMessage(started=worker_pb2.Started(leases=leases, started_ms=1)))
    core.submitted.resolve(flow.node.batch(*before, core.submitted.commands[-1].started)[-1])
    for ended in flow.node.effects.leases_ended:
        hub.lease_ended(ended)
    sent = [stream.send_queue.get_nowait() for _ in range(stream.send_queue.qsize())]
    return [one.cancel_execution for one in sent if one and one.HasField("cancel_execution")]


def order(flow: Flow, reason: str, *, awaits_stop: bool = True) -> CancelExecution:
    reason = f"CANCEL_REASON_{reason}"
    return CancelExecution(execution_id=flow.id, token=flow.token, reason=reason, awaits_stop=awaits_stop)


async def test_a_cancel_in_the_entry_of_the_first_started_keeps_its_reason(node: Node) -> None:
    (flow := Flow(node)).on_cancel()
    cancel = command_pb2.CancelExecution(execution=flow.id)
    assert await orders_after_started(flow, flow.token, cancel) == [order(flow, "REQUESTED")] * 2


@pytest.mark.parametrize("reason", ["REQUESTED", "REPLACED", "RUN_TIMEOUT"])
async def test_the_reason_lasts_until_the_handler_has_stopped(node: Node, reason: str) -> None:
    if reason == "REPLACED":
        flow = Flow(node, every_ms=1_000, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    else:
        flow = Flow(node, run_timeout_ms=1_000)
    flow.on_cancel()
    node.start(flow.token, [flow.id])
    node.advance(2_000)
    node.renew(flow.session, flow.token)
    {"REQUESTED": flow.cancel, "REPLACED": node.fire, "RUN_TIMEOUT": node.tick}[reason]()
    assert await orders_after_started(flow, flow.token) == [order(flow, reason)]
    node.release(flow.token, [flow.id])
    assert await orders_after_started(flow, flow.token) == [order(flow, "LEASE_LOST", awaits_stop=False)]


async def test_the_reason_belongs_to_one_lease(node: Node) -> None:
    (flow := Flow(node)).on_cancel()
    first = flow.token
    flow.retry()
    flow.cancel()
    lost = CancelExecution(execution_id=flow.id, token=first, reason="CANCEL_REASON_LEASE_LOST")
    assert await orders_after_started(flow, first) == [lost]


@pytest.mark.parametrize("is_running", [True, False])
async def test_a_cancel_that_leaves_the_lease_valid_is_repeated(node: Node, is_running: bool) -> None:
    flow = Flow(node)
    if is_running:
        assert await orders_after_started(flow, flow.token) == []
    node.do(command_pb2.CancelExecution(execution=flow.id, begun_token=flow.token))
    assert await orders_after_started(flow, flow.token) == [order(flow, "REQUESTED", awaits_stop=False)]


@pytest.mark.parametrize("level", [levels.STOP_REASONS - 1])
async def test_the_previous_level_stores_no_reason(node: Node) -> None:
    (flow := Flow(node)).spawn(1)
    flow.cancel()
    assert await orders_after_started(flow, flow.token) == [order(flow, "LEASE_LOST")]
