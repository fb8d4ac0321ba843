"""Tests the SDKs against a real node that requires TLS and tokens."""

import asyncio
import contextlib
import itertools
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from raftsched.client import Client, JobSpec, Node, Role, TlsFiles
from tests.cluster.harness import Cluster, Machine
from tests.conformance.rules import rule
from tests.conformance.running import output, running
from tests.conformance.secured import SecuredCluster
from tests.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.cluster

ADMIN_TOKEN = "the-admin-token-of-the-tests"
_numbers = itertools.count()


@pytest.fixture(scope="package")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredCluster]:
    directory = tmp_path_factory.mktemp("guarded")
    place = SecuredCluster([], directory / "certs")
    place.make_certificates()
    (directory / "token").write_text(ADMIN_TOKEN)
    access = {"RAFTSCHED_AUTH_ENFORCE": "true", "RAFTSCHED_AUTH_ADMIN_TOKEN_FILE": str(directory / "token")}
    machine = Machine(environment=place.tls("node") | access)
    with contextlib.closing(
        Cluster(directory / "cluster", nodes=1, session_ttl_ms=10_000, machines={1: machine})
    ) as one:
        one.nodes[1].start()
        place.nodes.append(one.addresses[1])
        yield place


@pytest.fixture
async def admin(secured: SecuredCluster) -> AsyncIterator[Client]:
    files = TlsFiles(*secured.tls().values())
    async with Client(secured.nodes, credentials=files, token=ADMIN_TOKEN, timeout_s=DEADLINE_S) as client:
        yield client


async def new_token(admin: Client, role: Role, name: str = "") -> str:
    return (await admin.create_token(name or f"token-{next(_numbers)}", role, queues=["*"])).token


@rule("C13")
async def test_calls_and_a_worker_succeed_with_tls_and_tokens(
    sdk: list[str], secured: SecuredCluster, admin: Client
) -> None:
    for_worker, for_client = await new_token(admin, Role.WORKER), await new_token(admin, Role.EDITOR)
    async with running([*sdk, "worker"], secured.nodes, NAMESPACE="*", RAFTSCHED_TOKEN=for_worker, **secured.tls()):
        tour = [*sdk, "tour", f"tour-{next(_numbers)}"]
        assert await output(tour, secured.nodes, RAFTSCHED_TOKEN=for_client, **secured.tls()) == [
            "sum 5",
            "same true",
            "workflow hi!",
            "failed true 2",
            "every 3600 60",
            "paused holiday",
            "cancelled true",
            "listed 120",
            "watched true",
            "error INVALID_FIELD job.handler",
        ]


@rule("W64")
async def test_a_worker_serves_the_namespace_of_its_token_and_no_other(
    worker: list[str], language: str, secured: SecuredCluster, admin: Client
) -> None:
    queue = f"tokens-{language}"
    token = (await admin.create_token(queue, Role.WORKER, namespace="shop", queues=[queue])).token
    variables = {"QUEUE": queue, "RAFTSCHED_TOKEN": token, **secured.tls()}
    async with running(worker, secured.nodes, NAMESPACE="bank", **variables) as refused:
        assert await refused.exit_code() != 0
        assert "only in the namespace shop, not in bank" in refused.log() + "".join(refused.lines)
    other, own = [await admin.create("echo", queue=queue, namespace=name, payload="hi") for name in ("default", "shop")]
    async with running(worker, secured.nodes, **variables) as program:
        assert await admin.wait_result(own.id, timeout=DEADLINE_S) == b"hi"
        assert [one.namespace async for one in admin.workers(queue=queue, linearizable=True)] == ["shop"]
        assert "serves the namespace default" in (await admin.explain(other.id)).summary
        assert program.process.returncode is None


@rule("C14")
async def test_a_missing_certificate_token_or_role_is_refused(
    sdk: list[str], secured: SecuredCluster, admin: Client
) -> None:
    viewer = {"RAFTSCHED_TOKEN": await new_token(admin, Role.VIEWER), **secured.tls()}
    create = [*sdk, "create", "refused", "30000"]
    assert await output(create, secured.nodes, **secured.tls()) == ["error UNAUTHENTICATED"]
    assert await output(create, secured.nodes, **viewer) == ["error PERMISSION_DENIED"]
    assert await output([*sdk, "worker"], secured.nodes, **viewer) == ["error PERMISSION_DENIED"]
    no_certificate = viewer | {"RAFTSCHED_TLS_CERTIFICATE": "", "RAFTSCHED_TLS_KEY": ""}
    assert await output([*sdk, "create", "refused", "1500"], secured.nodes, **no_certificate) == ["error UNAVAILABLE"]


@rule("W5")
async def test_a_worker_reloads_its_token_file(
    sdk: list[str], secured: SecuredCluster, admin: Client, tmp_path: Path
) -> None:
    name, file = f"old-{next(_numbers)}", tmp_path / "token"
    file.write_text(await new_token(admin, Role.WORKER, name))
    async with running([*sdk, "worker"], secured.nodes, RAFTSCHED_TOKEN_FILE=str(file), **secured.tls()):
        assert await result(admin, "echo", b"before") == b"before"
        await admin.revoke(name)
        file.write_text(await new_token(admin, Role.WORKER))
        assert (await result(admin, "once", {"key": "", "ms": 0, "failures": 0})).count(b"/") == 1


@rule("C15")
@pytest.mark.parametrize("mode", ["worker", "create"])
async def test_rotated_tls_files_need_no_restart(
    sdk: list[str], mode: str, secured: SecuredCluster, admin: Client, tmp_path: Path
) -> None:
    outdated = SecuredCluster([], tmp_path / "certs")
    outdated.make_certificates()
    token = await new_token(admin, Role.WORKER if mode == "worker" else Role.EDITOR)
    command = [*sdk, mode, f"renewed-{next(_numbers)}", str(int(DEADLINE_S * 1000))]
    # A connection to this second address shows that the program has read the outdated files.
    connected = asyncio.Event()

    def hang_up(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connected.set()
        writer.close()

    async with await asyncio.start_server(hang_up, "127.0.0.1") as probe:
        nodes = [*secured.nodes, f"127.0.0.1:{probe.sockets[0].getsockname()[1]}"]
        async with running(command, nodes, RAFTSCHED_TOKEN=token, **outdated.tls()) as program:
            await eventually(connected.is_set, "a first connection")
            for variable, path in outdated.tls().items():
                shutil.copy(secured.tls()[variable], path)
            if mode == "worker":
                assert await result(admin, "echo", b"renewed") == b"renewed"
            else:
                assert await program.exit_code() == 0


@rule("W19")
async def test_workers_resume_progress_cancel_and_share_dedup_keys(
    programs: dict[str, list[str]], secured: SecuredCluster, admin: Client, tmp_path: Path
) -> None:
    variables = {"RAFTSCHED_TOKEN": await new_token(admin, Role.WORKER), **secured.tls()}
    # The default dedup key that the previous language's worker completed, and its result.
    earlier: tuple[str, bytes] | None = None
    for language, command in programs.items():
        async with running([*command, "worker"], secured.nodes, **variables) as worker:
            assert b"".join((await result(admin, "resume")).split()) == b'{"cursor":7}'
            steps = [
                Node("first", JobSpec("echo", payload="\ufeffhi", queue="conformance")),
                Node("second", JobSpec("follow", payload="first", queue="conformance"), depends_on=["first"]),
            ]
            second = (await admin.create_workflow(steps)).job_ids["second"]
            assert (await admin.wait_result(second, DEADLINE_S)).decode() == "\ufeffhi!"

            # The second attempt finds that the first attempt has completed the key.
            order = {"key": "", "ms": 0, "failures": 1}
            job = await admin.create("once", payload=order, queue="conformance")
            mine = await admin.wait_result(job, DEADLINE_S)
            assert mine.startswith(f"{language}/".encode())
            if earlier is not None:
                assert await result(admin, "once", order | {"key": earlier[0]}) == earlier[1]

            held = await admin.create("hold", payload=str(tmp_path / "never"), queue="conformance")
            execution = await eventually(lambda held=held: progress_of(admin, held.id), "progress", every_s=0.1)
            await admin.cancel_execution(execution)
            await eventually(lambda worker=worker, id_=execution: f"stopped {id_} CANCELLED" in worker.lines, "a stop")

            worker.process.terminate()
            assert await worker.exit_code() == 0
            key = f"{job.id}@{round((await admin.get(job.id)).last_run.scheduled_for.timestamp() * 1000)}"
            assert [line for line in worker.lines if line.startswith("effect")] == [f"effect {key}"]
            earlier = (key, mine)


async def result(admin: Client, handler: str, payload: object = None) -> bytes:
    return await admin.wait_result(await admin.create(handler, payload=payload, queue="conformance"), DEADLINE_S)


async def progress_of(admin: Client, job_id: int) -> int | None:
    """Returns the id of the job's execution once the handler `hold` has reported its progress, and None before."""
    execution_id = (await admin.get(job_id)).last_execution_id
    progress = execution_id and (await admin.get_execution(execution_id)).progress
    return execution_id if progress and (progress.value, progress.total) == (3, 10) else None
