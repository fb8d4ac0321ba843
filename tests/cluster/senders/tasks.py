"""The application's tasks, and the forks that a program or a task makes.

python -m tests.cluster.senders.tasks FORKS
"""

import functools
import json
import multiprocessing
import os
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.connection import Connection
from pathlib import Path

import grpc
import psutil
from grpc_health.v1 import health_pb2, health_pb2_grpc

from raftsched.client import Worker
from tests.waiting import DEADLINE_S

app = Worker()
# These tests look for hangs and mixed-up responses. The default timeout is tested in test_send_faults.py.
app.send_timeout = DEADLINE_S

_PARENT_THREADS = 2


@app.task(name="echo")
def echo(text: str) -> str:
    return text


def round_trip() -> int:
    """Sends a job, checks that its result is the caller's own, and returns its id."""
    sent = echo.send(text := uuid.uuid4().hex)
    assert sent.result(DEADLINE_S) == text
    return sent.job_id


async def round_trip_on_loop() -> int:
    sent = await echo.asend(text := uuid.uuid4().hex)
    assert await sent.aresult(DEADLINE_S) == text
    return sent.job_id


@functools.cache
def open_other_channel() -> grpc.Channel:
    """Connects a gRPC channel that stays open, as another library would. A forked child then cannot use gRPC."""
    assert os.environ["GRPC_ENABLE_FORK_SUPPORT"] == "0"
    address, options = app.addresses[0], [("grpc.enable_http_proxy", 0)]
    if ca_file := os.environ.get("RAFTSCHED_TLS_AUTHORITY"):
        channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(Path(ca_file).read_bytes()), options)
    else:
        channel = grpc.insecure_channel(address, options)
    health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=DEADLINE_S)
    return channel


@app.task(name="fork")
def fork_children(count: int) -> list[int]:
    """Forks children that each make a round trip, while threads of this process do too. Returns the ids of all jobs."""
    open_other_channel()
    job_ids = [round_trip()]
    ended = threading.Event()

    def keep_sending() -> None:
        while not ended.is_set():
            job_ids.append(round_trip())

    with ThreadPoolExecutor(_PARENT_THREADS) as pool:
        threads = [pool.submit(keep_sending) for _ in range(_PARENT_THREADS)]
        try:
            # A third concurrent call opens a third connection, so that every child inherits an idle one.
            job_ids.append(round_trip())
            for _ in range(count):
                job_ids.append(_round_trip_in_child())
        finally:
            ended.set()
    for thread in threads:
        thread.result()
    return [*job_ids, round_trip()]


def _round_trip_in_child() -> int:
    context = multiprocessing.get_context("fork")
    reader, writer = context.Pipe(duplex=False)
    child = context.Process(target=_report_round_trip, args=(writer,))
    with reader:
        with writer:
            child.start()
        try:
            assert reader.poll(DEADLINE_S), "the child hangs"
            return reader.recv()
        finally:
            child.kill()
            child.join()
            child.close()


def _report_round_trip(writer: Connection) -> None:
    # A retry would hide the use of an inherited connection, so the child checks that it opens its own.
    inherited = _local_ports()
    job_id = round_trip()
    assert _local_ports() - inherited, "the child has used a connection of its parent"
    writer.send(job_id)


def _local_ports() -> set[int]:
    return {connection.laddr.port for connection in psutil.Process().net_connections("tcp")}


if __name__ == "__main__":
    print(json.dumps(fork_children(int(sys.argv[1]))))
