"""Sends the tasks of mail.py in every way, and checks their results. The argument is a send timeout in seconds."""

import asyncio
import socket
import sys

from mail import fail, length, welcome

from raftsched.client import Client, RaftschedError, SyncClient, Worker

NAME = "Łukasz 😀"
# This is more than a socket's buffer takes.
LONG_TEXT = "x" * 3_000_000


def error_of(call) -> str:
    try:
        call()
    except RaftschedError as error:
        return str(error)
    raise AssertionError("the call succeeded")


async def send_on_loop() -> None:
    handles = await asyncio.gather(*(length.asend("x" * count) for count in range(50)), length.asend(LONG_TEXT))
    assert await asyncio.gather(*(handle.aresult() for handle in handles)) == [*range(50), len(LONG_TEXT)]
    async with Client() as client:
        assert (await client.get(handles[0].job_id)).handler == "mail.length"


assert welcome.send(NAME).result() == f"hello, {NAME}"
assert length.send(LONG_TEXT).result() == len(LONG_TEXT)
# The loops share their connections with each other, and with the blocking calls.
for new_loop in (asyncio.new_event_loop, asyncio.SelectorEventLoop, asyncio.new_event_loop):
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(send_on_loop())

failed = fail.send()
error_of(failed.result)
with SyncClient() as client:
    (execution,) = client.executions(failed.job_id)
    assert "mail.py" in execution.error, execution.error
    assert "body.py" not in execution.error, execution.error

with socket.socket() as unused:
    unused.bind(("127.0.0.1", 0))
    nowhere = Worker([f"127.0.0.1:{unused.getsockname()[1]}"], send_timeout=float(sys.argv[1]))
    assert "refused" in (text := error_of(nowhere.task(name="lost")(lambda: None).send)), text
