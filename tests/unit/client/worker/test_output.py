"""A worker sends each attempt's own output and progress, never mixed with another attempt's."""

import asyncio
import logging
import sys
import threading

import pytest

from raftsched.client import Context, Worker
from raftsched.v1 import worker_pb2
from tests.unit.client import handlers_for_processes
from tests.unit.client.handlers_for_processes import print_and_finish
from tests.unit.client.scripted_cluster import Entry, ScriptedCluster, serving
from tests.waiting import DEADLINE_S


def notes_of(cluster: ScriptedCluster, entry: Entry, kind: str = "fail") -> list[worker_pb2.Note]:
    return [note for sent in cluster.all_messages(kind) for note in sent.notes if note.execution_id == entry.id]


def output_of(entry: Entry) -> str:
    return f"printed by {entry.id}\nWARNING shop: logged by {entry.id}\n"


async def ended(cluster: ScriptedCluster, *entries: Entry) -> None:
    await cluster.until(lambda: cluster.states(entries) <= {"FAILED", "SUCCEEDED"})


async def test_concurrent_handlers_keep_only_their_own_lines(capsys: pytest.CaptureFixture[str]) -> None:
    async with ScriptedCluster() as cluster:
        worker, tasks, threads = Worker(cluster.addresses), asyncio.Barrier(5), threading.Barrier(5)

        @worker.handler("async")
        async def in_task(context: Context, payload: bytes) -> None:
            print("first", context.execution_id, file=sys.stderr)
            await tasks.wait()
            await asyncio.to_thread(print_and_finish, context, payload)

        @worker.handler("thread")
        def in_thread(context: Context, payload: bytes) -> None:
            print("first", context.execution_id, file=sys.stderr)
            threads.wait(DEADLINE_S)
            print_and_finish(context, payload)

        async with serving(worker):
            entries = cluster.add("async", 5, payload=b"fail") + cluster.add("thread", 5, payload=b"fail")
            print("not of any handler")
            await ended(cluster, *entries)
        for entry in entries:
            (note,) = notes_of(cluster, entry)
            assert (note.token, note.output) == (entry.token, f"first {entry.id}\n{output_of(entry)}")
            assert note.progress.value == b"%d" % entry.id
    assert capsys.readouterr().out.count("printed by") == 10


async def test_a_process_keeps_its_lines_through_a_crash_and_none_of_an_earlier_attempt() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, processes=1)
        worker.handler("talk", process=True)(print_and_finish)
        worker.handler("leave", process=True)(handlers_for_processes.leak_a_printing_thread)
        async with serving(worker):
            entries = []
            for handler, payload in (("leave", b""), ("leave", b""), ("talk", b"fail"), ("talk", b"crash")):
                entries += cluster.add(handler, payload=payload)
                await ended(cluster, *entries)
        _, disturbed, *talkers = entries
        (note,) = notes_of(cluster, disturbed)
        assert (note.output, note.HasField("progress")) == ("my own line\n", False)
        for entry in talkers:
            (note,) = notes_of(cluster, entry)
            assert (note.output, note.progress.value) == (output_of(entry), b"%d" % entry.id)


@pytest.mark.parametrize(("payload", "keep_output", "kind"), [(b"", True, "ack"), (b"fail", False, "fail")])
async def test_only_progress_is_sent_after_a_success_or_without_keep_output(
    payload: bytes, keep_output: bool, kind: str
) -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, keep_output=keep_output)
        worker.handler("talk", inline=True)(print_and_finish)
        worker.handler("silent", inline=True)(lambda _context: 1 / 0)
        async with serving(worker):
            entries = cluster.add("talk", payload=payload) + cluster.add("silent")
            await ended(cluster, *entries)
        assert [(note.output, note.progress.value) for note in notes_of(cluster, entries[0], kind)] == [("", b"1")]
        assert not notes_of(cluster, entries[1])


async def test_a_task_can_keep_the_output_of_a_success() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.task(name="talk", keep_success_output=True)
        def talk() -> None:
            print("done")

        async with serving(worker):
            (entry,) = cluster.add("talk", payload=b"{}")
            await ended(cluster, entry)
        assert [note.output for note in notes_of(cluster, entry, "ack")] == ["done\n"]


async def test_a_record_is_captured_once_and_after_the_log_filters() -> None:
    def mask(record: logging.LogRecord) -> bool:
        record.msg = record.msg.replace("hunter2", "***")
        return True

    logger, console = logging.Logger("bank"), logging.StreamHandler(sys.stderr)
    console.addFilter(mask)
    logger.addHandler(console)
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("log")
        async def log(_context: Context) -> None:
            logger.info("password hunter2")
            raise ValueError("no")

        async with serving(worker):
            (entry,) = cluster.add("log")
            await ended(cluster, entry)
        assert [note.output for note in notes_of(cluster, entry)] == ["INFO bank: password ***\n"]


async def test_a_running_handler_sends_progress_and_its_output_once_it_is_stopped() -> None:
    async with ScriptedCluster() as cluster:
        worker, released = Worker(cluster.addresses), threading.Event()

        @worker.handler("hang")
        def hang(context: Context) -> None:
            print("waiting for the bank")
            for done in range(1_000):
                context.progress(done + 1, 2_000)
            released.wait(DEADLINE_S)

        async with serving(worker):
            (entry,) = cluster.add("hang")
            await cluster.until(lambda: any(note.progress.value == b"1000" for note in notes_of(cluster, entry, "ack")))
            assert [note.output for note in notes_of(cluster, entry, "ack")] in ([""], ["", ""])
            reason = worker_pb2.CANCEL_REASON_RUN_TIMEOUT
            cluster.connections[0].send(cancel_execution={"execution_id": 1, "token": entry.token, "reason": reason})
            await cluster.until(lambda: notes_of(cluster, entry, "ack")[-1].output == "waiting for the bank\n")
            released.set()
