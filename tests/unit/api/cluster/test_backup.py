"""Verification and Backup over a real channel."""

import asyncio
import shutil
import threading
from pathlib import Path

import grpc
import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.cluster import service as cluster_service
from raftsched.api.cluster.backup import Backups
from raftsched.client import Client
from raftsched.model.errors import DiskFull, StoreCorrupt, TooManyRequests
from raftsched.store.environment import Store
from raftsched.store.files.backup_file import BackupHeader, read_backup
from raftsched.store.jobs import job_table
from raftsched.v1 import cluster_pb2, job_pb2
from tests.unit.api.support import START_MS, Api, LocalCore, refused


async def create(api: Api, count: int) -> None:
    job = job_pb2.Job(handler="h", payload=b"p" * 2_000, run_at=Timestamp(seconds=START_MS // 1000 + 60))
    await api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=[job] * count))


async def fetch(api: Api, file: Path) -> BackupHeader:
    with file.open("wb") as opened:
        async for piece in api.cluster.Backup(cluster_pb2.BackupRequest()):
            opened.write(piece.data)
    return read_backup(file)


def leftovers(api: Api) -> list[object]:
    return [*api.core.store.scans]


async def test_a_backup_contains_every_confirmed_write(api: Api, tmp_path: Path) -> None:
    await create(api, 400)
    header = await fetch(api, tmp_path / "backup")
    machine = api.core.machine
    assert (header.cluster_id, header.node, header.jobs) == ("test", 1, 400)
    assert (header.index, header.digest) == (machine.applied_index, machine.digest.hex())
    (tmp_path / "copy").mkdir()
    with (tmp_path / "copy" / "data.mdb").open("wb") as file:
        read_backup(tmp_path / "backup", file.write)
    store = Store(tmp_path / "copy", map_size=1 << 30)
    with store.read() as view:
        assert job_table.count(view) == 400
        assert view.state().digest == machine.digest
    store.close()
    assert leftovers(api) == []


async def test_the_stated_contents_omit_deleted_jobs(api: Api) -> None:
    await create(api, 3)
    async with Client([api.address]) as sdk:
        await sdk.cancel(1)
        await sdk.delete(1)
    first, *_ = [piece async for piece in api.cluster.Backup(cluster_pb2.BackupRequest())]
    assert first.contents == cluster_pb2.BackupContents(jobs=2, access_mode="ACCESS_MODE_OPEN")


async def test_the_scan_ends_when_the_client_disconnects(api: Api) -> None:
    await create(api, 2_000)
    call = api.cluster.Backup(cluster_pb2.BackupRequest())
    await call.read()
    call.cancel()
    # The next backup can start only after the first has cleaned up.
    while True:
        try:
            async for _ in api.cluster.Backup(cluster_pb2.BackupRequest()):
                pass
            break
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.RESOURCE_EXHAUSTED:
                raise
    assert leftovers(api) == []


async def test_the_scan_ends_even_if_the_call_is_cancelled_while_it_closes(tmp_path: Path) -> None:
    core = LocalCore(tmp_path)
    core.machine.commit()
    backups = Backups(core)
    first = backups.stream("ipv4:10.0.0.9:50000")
    assert await anext(first)
    # Occupy the backups' thread, so that closing has to wait.
    free = threading.Event()
    loop = asyncio.get_running_loop()
    busy = loop.run_in_executor(backups._thread, free.wait)
    ending = asyncio.ensure_future(first.aclose())
    for _ in range(3):
        await asyncio.sleep(0)
        ending.cancel()
    free.set()
    await busy
    with pytest.raises(asyncio.CancelledError):
        await ending
    assert not core.store.scans
    assert [piece async for piece in backups.stream("another")]


@pytest.mark.suite("long")
async def test_a_stalled_client_does_not_block_other_backups(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create(api, 4_000)
    monkeypatch.setattr(cluster_service, "BACKUP_UNREAD_S", 1.0)
    stuck = api.cluster.Backup(cluster_pb2.BackupRequest())
    await stuck.read()
    while True:
        try:
            await fetch(api, tmp_path / "backup")
            break
        except grpc.aio.AioRpcError as error:
            # Either the first client's backup is still in progress, or the machine was so slow that this backup timed
            # out too.
            if error.code() not in (grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.DEADLINE_EXCEEDED):
                raise
    async with refused() as refusal:
        while await stuck.read() is not grpc.aio.EOF:
            pass
    assert refusal.reason == "BACKUP_NOT_READ"


async def test_one_backup_at_a_time(tmp_path: Path) -> None:
    core = LocalCore(tmp_path)
    core.machine.commit()
    backups = Backups(core)
    first = backups.stream("ipv4:10.0.0.9:50000")
    assert await anext(first)
    with pytest.raises(TooManyRequests, match=r"for ipv4:10\.0\.0\.9:50000"):
        await anext(backups.stream("another"))
    await first.aclose()
    assert [piece async for piece in backups.stream("another")]
    core.machine.close()


async def test_a_backup_needs_a_quorum_and_a_state_that_can_be_trusted(api: Api) -> None:
    api.core.has_quorum = False
    async with refused() as error:
        await api.cluster.Backup(cluster_pb2.BackupRequest()).read()
    assert error.reason == "NO_QUORUM"
    api.core.health = cluster_pb2.NODE_HEALTH_DIVERGED
    async with refused() as error:
        await api.cluster.Backup(cluster_pb2.BackupRequest()).read()
    assert error.reason == "NODE_DIVERGED"


async def test_a_truncated_backup_is_detected(api: Api, tmp_path: Path) -> None:
    await create(api, 400)
    with (tmp_path / "backup").open("wb") as opened:
        pieces = [piece.data async for piece in api.cluster.Backup(cluster_pb2.BackupRequest())]
        opened.write(b"".join(pieces[:-1]))
    with pytest.raises(StoreCorrupt, match="truncated"):
        read_backup(tmp_path / "backup")


async def test_a_verification_begins_at_an_entry(api: Api) -> None:
    started = await api.cluster.StartVerification(cluster_pb2.StartVerificationRequest())
    assert started.index == api.core.machine.applied_index


async def test_a_verification_in_progress_is_joined(api: Api) -> None:
    running = cluster_pb2.GetVerificationResponse(node=1, index=77, state=cluster_pb2.VERIFICATION_STATE_RUNNING)
    api.core.verification = running
    before = api.core.submitted
    started = await api.cluster.StartVerification(cluster_pb2.StartVerificationRequest())
    assert (started.index, api.core.submitted) == (77, before)
    reported = await api.cluster.GetVerification(cluster_pb2.GetVerificationRequest())
    assert (reported.node, reported.index, reported.state) == (1, 77, cluster_pb2.VERIFICATION_STATE_RUNNING)


async def test_a_node_that_has_verified_nothing_says_so(api: Api) -> None:
    reported = await api.cluster.GetVerification(cluster_pb2.GetVerificationRequest())
    assert reported == cluster_pb2.GetVerificationResponse(node=1)


async def test_a_backup_needs_space_only_for_rows_that_change_meanwhile(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create(api, 3)
    usage = shutil.disk_usage("/")._replace(free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)
    assert (await fetch(api, tmp_path / "backup")).jobs == 3
    pieces = Backups(api.core).stream("client")
    await anext(pieces)
    await create(api, 3)
    api.core.machine.commit()
    with pytest.raises(DiskFull, match="rows that changed meanwhile"):
        await anext(pieces)
