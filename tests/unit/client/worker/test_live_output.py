"""A worker serves the output of running attempts, sends checkpoints, and ends with a final note (W56 to W59)."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from raftsched.cli.worker import shell_process
from raftsched.cli.worker.env_files import EnvFiles
from raftsched.cli.worker.shell_handler import run_shell
from raftsched.client import Context, Worker
from raftsched.client.attempt.attempt_output import AttemptOutput
from raftsched.client.worker import ack_buffer, live_output
from raftsched.v1 import worker_pb2
from raftsched.v1.worker_pb2 import OUTPUT_KIND_CHECKPOINT, OUTPUT_KIND_DISCARD, OUTPUT_KIND_FINAL
from tests.unit.client.handlers_for_processes import print_until_file_exists
from tests.unit.client.scripted_cluster import Entry, ScriptedCluster, serving
from tests.waiting import DEADLINE_S

REQUESTS = itertools.count(1)


@pytest.fixture
async def cluster(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ScriptedCluster]:
    monkeypatch.setattr(live_output, "FIRST_CHECKPOINT_AFTER_S", 0.0)
    async with ScriptedCluster() as cluster:
        yield cluster


async def ask(cluster: ScriptedCluster, entry: Entry, **fields: Any) -> Any:
    await cluster.until(lambda: entry.token)
    number = next(REQUESTS)
    request = {"request": number, "token": entry.token, "execution_id": entry.id, "max_bytes": 1 << 16}
    cluster.connections[0].send(output_request=request | fields)
    await cluster.until(lambda: any(one.request == number for one in cluster.all_messages("output_chunk")))
    return cluster.all_messages("output_chunk")[-1]


def notes(cluster: ScriptedCluster, kind: int, message: str = "ack") -> list[worker_pb2.Note]:
    return [note for sent in cluster.all_messages(message) for note in sent.notes if note.output_kind == kind]


def waiting_worker(cluster: ScriptedCluster, released: asyncio.Event, **options: Any) -> Worker:
    worker = Worker(cluster.addresses, concurrency=10, **options)

    @worker.handler("wait")
    async def wait(_context: Context) -> None:
        print("working")
        await released.wait()

    return worker


def shell_worker(cluster: ScriptedCluster) -> Worker:
    worker = Worker(cluster.addresses, concurrency=10)

    @worker.handler("shell")
    async def shell(context: Context, command: bytes) -> bytes:
        return await run_shell(context, b'{"command": "%s"}' % command, EnvFiles(), None)

    return worker


@pytest.mark.parametrize("process", [False, True], ids=["thread", "process"])
async def test_a_viewer_follows_an_unfinished_line(cluster: ScriptedCluster, tmp_path: Path, process: bool) -> None:
    worker = Worker(cluster.addresses, processes=1)
    worker.handler("talk", process=process)(print_until_file_exists)
    async with serving(worker), asyncio.timeout(DEADLINE_S):
        (entry,) = cluster.add("talk", payload=bytes(tmp_path / "end"))
        while not (chunk := await ask(cluster, entry)).text.endswith("working"):  # noqa: ASYNC110 - a node polls too
            await asyncio.sleep(0.02)
        assert (chunk.offset, chunk.text, chunk.has_ended) == (0, "é" * 20_000 + "working", False)
        late = await ask(cluster, entry, from_end=True, max_bytes=1_024)
        assert (late.offset, late.text) == (chunk.size - 1_023, "é" * 508 + "working")
        assert not (await ask(cluster, entry, token=entry.token + 1)).is_known
        (tmp_path / "end").touch()
        await cluster.until(lambda: entry.state == "SUCCEEDED")
        last = await ask(cluster, entry, offset=chunk.size)
        assert (last.offset, last.text, last.has_ended) == (chunk.size, ", done", True)


async def test_a_worker_that_captures_nothing_offers_no_live_output(cluster: ScriptedCluster) -> None:
    async with serving(waiting_worker(cluster, asyncio.Event(), keep_output=False)):
        await cluster.until(lambda: cluster.all_messages("hello"))
        assert not cluster.all_messages("hello")[0].serves_output


async def test_a_success_discards_its_checkpoint(cluster: ScriptedCluster) -> None:
    async with serving(waiting_worker(cluster, released := asyncio.Event())):
        (entry,) = cluster.add("wait")
        await cluster.until(lambda: notes(cluster, OUTPUT_KIND_CHECKPOINT))
        released.set()
        await cluster.until(lambda: entry.state == "SUCCEEDED")
    assert [note.output for note in notes(cluster, OUTPUT_KIND_CHECKPOINT)] == ["working\n"]
    assert [note.output_kind for note in cluster.all_messages("ack")[-1].notes] == [OUTPUT_KIND_DISCARD]


async def test_no_checkpoint_without_keep_output(cluster: ScriptedCluster) -> None:
    async with serving(waiting_worker(cluster, released := asyncio.Event(), keep_output=False)):
        (entry,) = cluster.add("wait")
        await cluster.until(lambda: entry.started)
        assert not (await ask(cluster, entry)).is_known
        released.set()
    assert not [note for ack in cluster.all_messages("ack") for note in ack.notes]


async def test_checkpoints_wait_out_an_outage(cluster: ScriptedCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_output, "_MEAN_INTERVAL_S", 0.001)
    cluster.nodes[0].without_quorum = True

    def checkpointed() -> int:
        return len({note.execution_id for note in notes(cluster, OUTPUT_KIND_CHECKPOINT)})

    async with serving(waiting_worker(cluster, released := asyncio.Event())):
        cluster.add("wait", 8)
        await cluster.until(lambda: len(notes(cluster, OUTPUT_KIND_CHECKPOINT)) >= 15)
        assert checkpointed() == 5
        cluster.nodes[0].without_quorum = False
        await cluster.until(lambda: checkpointed() == 8)
        released.set()


async def test_the_next_session_delivers_the_output_of_a_lost_lease(cluster: ScriptedCluster) -> None:
    async with serving(waiting_worker(cluster, released := asyncio.Event())):
        (entry,) = cluster.add("wait")
        await cluster.until(lambda: entry.started)
        token = entry.token
        cluster.expire()
        await cluster.until(lambda: notes(cluster, OUTPUT_KIND_FINAL))
        released.set()
    assert [(note.token, note.output) for note in notes(cluster, OUTPUT_KIND_FINAL)] == [(token, "working\n")]


@pytest.mark.parametrize("pause_factor", [0.0, 10.0, 1e12], ids=["nothing skipped", "usual", "all skipped"])
async def test_a_command_keeps_both_ends_of_a_flood(
    cluster: ScriptedCluster, monkeypatch: pytest.MonkeyPatch, pause_factor: float
) -> None:
    monkeypatch.setattr(shell_process, "_MASKING_PAUSE_FACTOR", pause_factor)
    async with serving(shell_worker(cluster)):
        (entry,) = cluster.add("shell", payload="echo first; yes €€€ | head -n 2000000; echo last; exit 1".encode())
        await cluster.until(lambda: entry.state == "FAILED")
    (note,) = notes(cluster, OUTPUT_KIND_FINAL)
    written = b"first\n" + "€€€\n".encode() * 2_000_000 + b"last\n"
    head, tail = note.output_head.encode(), note.output.encode()
    assert written.startswith(head)
    assert written.endswith(tail)
    assert len(head) + note.omitted_bytes + len(tail) == len(written)
    assert 0 <= shell_process.KEPT_HEAD_BYTES - len(head) < 3
    assert 0 <= shell_process.KEPT_TAIL_BYTES - len(tail) < 3


async def test_a_full_ack_buffer_shortens_final_notes(
    cluster: ScriptedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(shell_worker(cluster)):
        (entry,) = cluster.add("shell", payload=b"yes | head -c 200000; exit 1")
        monkeypatch.setattr(ack_buffer, "_FULL_BYTES", 0)
        await cluster.until(lambda: entry.state == "FAILED")
    (note,) = notes(cluster, OUTPUT_KIND_FINAL, "fail")
    assert (len(note.output_head), note.omitted_bytes, len(note.output)) == (16_384, 200_000 - 65_536, 49_152)


def test_short_attempts_displace_each_other_but_not_a_watched_one() -> None:
    ended, outputs = live_output.EndedOutputs(), [AttemptOutput() for _ in range(2_000)]
    outputs[0].is_watched = True
    for number, output in enumerate(outputs):
        ended.add(7, number, output)
    assert [ended.find(7, number) for number in (0, 1, 1_999)] == [outputs[0], None, outputs[-1]]
