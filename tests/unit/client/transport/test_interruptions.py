"""Signal handlers, forks, and other event loops of the same thread, may run in the middle of a task's send."""

import asyncio
import contextlib
import select
import signal
import socket
import time
from pathlib import Path

import pytest

from raftsched.client import Worker
from raftsched.client.transport import blocking
from tests.unit.client.programs import program
from tests.unit.client.scripted_jobs import JobsNode
from tests.waiting import DEADLINE_S


def note_at(address: str):
    return Worker([address], send_timeout=DEADLINE_S).task(name="note")(lambda: None)


@pytest.mark.parametrize("kind", [TimeoutError, InterruptedError, KeyboardInterrupt])
@pytest.mark.parametrize(("module", "wait"), [(select, "poll"), (time, "sleep"), (socket, "getaddrinfo")])
def test_the_error_of_a_signal_handler_ends_a_send(monkeypatch: pytest.MonkeyPatch, kind, module, wait) -> None:
    error, was_blocking = kind("from the handler"), []

    def handler(*_):
        was_blocking.append(blocking.is_active())
        raise error

    with socket.socket() as node, contextlib.ExitStack() as stack:
        # A port that refuses connections makes the send back off. One that stays silent makes it poll.
        node.bind(("127.0.0.1", 0))
        if wait == "poll":
            node.listen()
        note = note_at(f"127.0.0.1:{node.getsockname()[1]}")
        stack.callback(signal.signal, signal.SIGUSR2, signal.signal(signal.SIGUSR2, handler))
        stack.enter_context(monkeypatch.context()).setattr(
            module, wait, lambda *_, **__: signal.raise_signal(signal.SIGUSR2)
        )
        with pytest.raises(kind) as raised:
            note.send()
    assert (raised.value, was_blocking, blocking.is_active()) == (error, [False], False)


@pytest.mark.parametrize("step", ["Framing.__init__", "Framing.take_output", "ByteStream.read_arrived"])
def test_the_timeout_of_a_signal_handler_ends_a_send_between_its_waits(node: str, monkeypatch, step: str) -> None:
    def expire(*_):
        monkeypatch.undo()
        raise TimeoutError("from the handler")

    note = note_at(node)
    if "__init__" not in step:
        note.send()
    monkeypatch.setattr(f"raftsched.client.transport.http2.{step}", lambda *_: signal.raise_signal(signal.SIGUSR2))
    with contextlib.ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGUSR2, signal.signal(signal.SIGUSR2, expire))
        with pytest.raises(TimeoutError, match="from the handler"):
            note.send()
    assert note.send().job_id


@pytest.mark.suite("long")
@pytest.mark.parametrize("step", ["codec.Codec", "target.host_and_port"])
async def test_a_child_sends_although_a_thread_of_its_parent_was_in_its_first_send(tmp_path: Path, step: str) -> None:
    source = f"""
        import os, signal, threading
        from raftsched.client import Worker
        from raftsched.client.tasks import codec
        from raftsched.client.transport import target

        note = Worker(send_timeout={DEADLINE_S}).task(name="note")(lambda: None)
        original, arrived = {step}, threading.Event()
        {step} = lambda *_: arrived.set() or threading.Event().wait()
        threading.Thread(target=note.send, daemon=True).start()
        arrived.wait()
        {step} = original
        if os.fork():
            os.wait()
        else:
            signal.alarm({round(DEADLINE_S)})
            print(note.send().job_id)
    """
    async with JobsNode() as node, program(tmp_path, [node.address], source) as script:
        assert (await script.exit_code(), script.out) == (0, "1\n")


async def test_a_send_continues_after_its_thread_has_used_another_loop() -> None:
    def alternate(note) -> int:
        with contextlib.closing(asyncio.new_event_loop()) as first:
            paused = first.create_task(note.asend())
            first.call_soon(first.stop)
            first.run_forever()
            asyncio.run(note.asend())
            return first.run_until_complete(asyncio.wait_for(paused, DEADLINE_S)).job_id

    async with JobsNode() as node:
        assert await asyncio.to_thread(alternate, note_at(node.address)) in node.jobs
        assert len(node.jobs) == 2
