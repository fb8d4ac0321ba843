"""Access control on real nodes: it is turned on under load, a token is revoked, and a lost admin token is replaced."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import grpc
import pytest

from raftsched.client import Client, Context, ExecutionState, Unauthenticated, Worker
from raftsched.client.errors import from_rpc
from raftsched.client.transport.token import TokenSource
from raftsched.node.identity import Identity
from raftsched.node.restore import restore
from raftsched.state.machine import Machine
from raftsched.store.environment import Store
from raftsched.v1 import access_pb2, event_pb2, event_pb2_grpc, job_pb2, job_pb2_grpc, worker_pb2, worker_pb2_grpc
from tests.cluster.commands import command
from tests.cluster.harness import Cluster
from tests.waiting import DEADLINE_S, TIMEOUT_SCALE, until


@pytest.fixture
def linked_cluster(tmp_path: Path) -> Iterator[Cluster]:
    with closing(Cluster(tmp_path / "cluster", breakable_links=True)) as cluster:
        yield cluster.start()


async def run_json_command(nodes: list[str], line: str) -> Any:
    return (await asyncio.to_thread(command, "--json", *line.split(), nodes=nodes)).document


@asynccontextmanager
async def running_worker(nodes: list[str], token: str, ran: list[tuple[str, int]]) -> AsyncIterator[asyncio.Task[None]]:
    worker = Worker(nodes, token=token)

    @worker.handler("work")
    async def work(context: Context, _payload: object) -> None:
        await asyncio.sleep(0.3)
        ran.append((context.namespace, context.job_id))

    serving = asyncio.create_task(worker.serve(signals=False))
    try:
        yield serving
    finally:
        worker.stop()
        await serving


async def wait_for_length(items: list[Any], to: int) -> None:
    await asyncio.to_thread(until, lambda: len(items) >= to, f"{to} executions have run")


async def test_access_control_from_enabling_it_to_recovering_a_lost_admin_token(
    linked_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, nodes = linked_cluster, list(linked_cluster.addresses.values())
    tokens = {
        name: (await run_json_command(nodes, f"token create {options} {name}"))["token"]
        for name, options in {
            "ann": "--role admin",
            "api": "--role editor --namespace shop",
            "workers": "--role worker --namespace shop",
            "early": "--role viewer",
            "late": "--role viewer",
        }.items()
    }
    monkeypatch.setenv("RAFTSCHED_TOKEN", tokens["ann"])
    await switch_on_under_load(nodes, tokens)
    await refuse_a_worker(cluster, tokens)
    await revoke_everywhere(cluster, nodes, tokens["early"])

    # A partitioned node authorizes reads by its stale state, refuses writes, and can still make a backup.
    cluster.links.isolate(3)
    await run_json_command(nodes[:2], "token revoke late")
    async with Client(nodes[2:], token=tokens["late"]) as late, grpc.aio.insecure_channel(nodes[2]) as channel:
        assert (await late.who_am_i()).caller.name == "late"
        # A raw gRPC call returns the node's error. The SDK's client would retry until its timeout.
        create = job_pb2.CreateJobRequest(job=job_pb2.Job(handler="work", cron=job_pb2.Cron(expression="@yearly")))
        metadata = TokenSource(tokens["ann"]).metadata()
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await job_pb2_grpc.JobServiceStub(channel).CreateJob(create, metadata=metadata, timeout=2 * DEADLINE_S)
        assert from_rpc(caught.value).reason in ("NO_QUORUM", "OUTCOME_UNKNOWN")
        await asyncio.to_thread(
            command, "cluster", "backup", "--without-quorum", tmp_path / "last.backup", nodes=nodes[2:]
        )
        cluster.links.heal_all()
        with pytest.raises(Unauthenticated):
            await late.who_am_i(linearizable=True)

    restored, owner = Path(mkdtemp(dir=tmp_path)), Identity(node_id=1, cluster_id="new")
    assert restore(tmp_path / "last.backup", restored, owner).contents.access_mode == access_pb2.ACCESS_MODE_ENFORCE
    with closing(Machine(Store(restored / "state"), node_id=1)) as machine:
        assert (machine.access.mode, "late" in machine.access.by_name) == (access_pb2.ACCESS_MODE_ENFORCE, True)

    # These steps follow the manual's recovery from a lost admin token.
    (tmp_path / "admin.token").write_text("r" * 32)
    await asyncio.to_thread(cluster.nodes[1].terminate)
    with (cluster.directory / "node-1.toml").open("a") as file:
        file.write(f"[auth]\nadmin_token_file = {json.dumps(str(tmp_path / 'admin.token'))}\n")
    cluster.nodes[1].start()
    monkeypatch.delenv("RAFTSCHED_TOKEN")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(tmp_path / "admin.token"))
    await run_json_command(nodes[:1], f"token create --role admin bob --timeout {DEADLINE_S:.0f}s")
    listed = (await run_json_command(nodes[:1], "token list"))["tokens"]
    assert [one["name"] for one in listed] == ["ann", "api", "bob", "workers"]
    logs = "".join(path.read_text() for path in (cluster.directory / "logs").iterdir())
    assert not [name for name, token in tokens.items() if token in logs]


async def switch_on_under_load(nodes: list[str], tokens: dict[str, str]) -> None:
    created: list[int] = []
    ran: list[tuple[str, int]] = []
    stop = asyncio.Event()

    async def create(client: Client) -> None:
        while not stop.is_set():
            created.append((await client.create("work")).id)
            await asyncio.sleep(0.01)

    async with (
        Client(nodes, "shop", token=tokens["api"]) as shop,
        Client(nodes, "bank", token="", caller="old-script") as bank,
    ):
        await bank.create("work")
        async with running_worker(nodes, tokens["workers"], ran):
            creating = asyncio.create_task(create(shop))
            await wait_for_length(ran, 10)
            await run_json_command(nodes, "auth observe")
            await bank.create("work")
            await wait_for_length(ran, len(created))
            noted = (await run_json_command(nodes, "auth observe"))["refusals"]
            assert [(one["caller"]["name"], one["call"]) for one in noted] == [("old-script", "CreateJob")]
            gaps = (await run_json_command(nodes, "auth enforce"))["gaps"]
            assert "PEER_PORT" in [gap["kind"] for gap in gaps]
            await wait_for_length(ran, len(created) + 10)
            stop.set()
            await creating
            await wait_for_length(ran, len(created))
        assert sorted(ran) == [("shop", job) for job in created]
        ended = [(one.state, one.attempt, one.lost_leases) async for one in shop.find_executions(linearizable=True)]
        assert ended == [(ExecutionState.SUCCEEDED, 1, 0)] * len(created)
        with pytest.raises(Unauthenticated):
            await bank.create("work")


def connect(channel: grpc.aio.Channel, token: str) -> Any:
    metadata = (("authorization", f"Bearer {token}"),)
    return worker_pb2_grpc.WorkerServiceStub(channel).Connect(metadata=metadata, timeout=DEADLINE_S)


async def response_to_hello(stream: Any, **hello: Any) -> Any:
    """Sends a Hello. Returns the first response, or the status with which the stream ends."""
    try:
        await stream.write(worker_pb2.WorkerMessage(hello=worker_pb2.Hello(worker="w", **hello)))
        return await stream.read()
    except (grpc.aio.AioRpcError, asyncio.InvalidStateError):
        return await stream.code()


async def refuse_a_worker(cluster: Cluster, tokens: dict[str, str]) -> None:
    with pytest.raises(Unauthenticated):
        async with running_worker([cluster.addresses[1]], "wrong", []) as serving:
            await asyncio.wait([serving], timeout=DEADLINE_S)
    async with grpc.aio.insecure_channel(cluster.addresses[1]) as channel:
        # The node refuses these streams before the Hello. A write that raced with the refusal would fail with INTERNAL.
        for name in ("api", "early"):
            assert await connect(channel, tokens[name]).code() == grpc.StatusCode.PERMISSION_DENIED
        assert await connect(channel, "").code() == grpc.StatusCode.UNAUTHENTICATED
        refusal = await response_to_hello(connect(channel, tokens["workers"]), queues=["shell"])
        assert refusal == grpc.StatusCode.PERMISSION_DENIED
        session = (await response_to_hello(connect(channel, tokens["ann"]), queues=["default"])).welcome.session
        joined = await response_to_hello(connect(channel, tokens["workers"]), queues=["default"], session=session)
        assert joined.HasField("session_lost")


async def revoke_everywhere(cluster: Cluster, nodes: list[str], token: str) -> None:
    channels = [grpc.aio.insecure_channel(address) for address in cluster.addresses.values()]
    streams = [
        event_pb2_grpc.EventServiceStub(channel).WatchEvents(
            event_pb2.WatchEventsRequest(), metadata=(("authorization", f"Bearer {token}"),), timeout=DEADLINE_S
        )
        for channel in channels
    ]

    async def end_of(stream: Any) -> grpc.StatusCode:
        try:
            while await stream.read():
                pass
        except grpc.aio.AioRpcError as failure:
            return failure.code()
        return grpc.StatusCode.OK

    for stream in streams:
        await stream.read()
    await run_json_command(nodes, "token revoke early")
    async with asyncio.timeout(TIMEOUT_SCALE):
        assert await asyncio.gather(*map(end_of, streams)) == [grpc.StatusCode.UNAUTHENTICATED] * 3
    for channel in channels:
        await channel.close()
