"""Handlers that the tests run in processes. They live here because a handler process must be able to import them."""

import asyncio
import contextvars
import logging
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from raftsched.client import Context, NoResult, PermanentError, Snooze


def write_pid(context: Context, payload: bytes) -> None:
    Path(payload.decode(), f"{context.execution_id}-{context.attempt}").write_text(str(os.getpid()))


def write_pid_and_hang(context: Context, payload: bytes) -> None:
    write_pid(context, payload)
    time.sleep(600)


def run_a_command(context: Context, payload: bytes) -> None:
    """Runs a long subprocess, and writes its pid to a file."""
    with subprocess.Popen(["sleep", "600"]) as command:
        Path(payload.decode(), f"{context.execution_id}-{context.attempt}").write_text(str(command.pid))


def run_a_command_and_die(_context: Context, payload: bytes) -> None:
    command = subprocess.Popen(["sleep", "600"])
    Path(payload.decode(), "command").write_text(str(command.pid))
    os.kill(os.getpid(), signal.SIGKILL)


def terminate_what_it_started(_context: Context, _payload: bytes) -> list[int]:
    """Terminates a subprocess and a forked child, and returns their exit codes."""
    command = subprocess.Popen(["sleep", "600"])
    fork = os.fork()
    if fork == 0:
        time.sleep(600)
        os._exit(0)
    command.terminate()
    os.kill(fork, signal.SIGTERM)
    return [command.wait(), os.waitstatus_to_exitcode(os.waitpid(fork, 0)[1])]


def use_a_pool(_context: Context, payload: bytes) -> int:
    with ProcessPoolExecutor(1) as pool:
        return pool.submit(int, payload).result()


def fail(_context: Context, payload: bytes) -> None:
    raise PermanentError(payload.decode())


def die(_context: Context, _payload: bytes) -> None:
    os._exit(3)


def fork_and_die(_context: Context, _payload: bytes) -> None:
    """Exits while a forked child keeps the pipe to the worker open."""
    if os.fork() == 0:
        signal.alarm(600)
        signal.pause()
    os._exit(4)


def snooze(_context: Context, _payload: bytes) -> None:
    raise Snooze(60)


def return_upstreams(context: Context, _payload: bytes) -> dict[str, object]:
    return {"of": [upstream.node for upstream in context.upstreams], "pid": os.getpid()}


def double_upstream_once(context: Context) -> list[str]:
    """Fails after its first attempt has completed the key."""
    with context.dedup() as once:
        if not once.done:
            once.result = context.get_upstream_result("good") * 2
    if not once.done:
        raise ConnectionError
    try:
        asyncio.run(context.aget_upstream_result("bad"))
    except NoResult as error:
        return [once.result.decode(), error.reason]
    raise AssertionError("an upstream that failed has no result")


def fork_and_exit_there(_context: Context) -> None:
    fork = os.fork()
    if fork == 0:
        raise SystemExit(5)
    assert os.waitstatus_to_exitcode(os.waitpid(fork, 0)[1]) == 5


class NeedsTwo(Exception):
    """An exception that cannot be unpickled, because pickle calls its constructor with one argument."""

    def __init__(self, part: int, whole: int) -> None:
        super().__init__(f"{part} of {whole}")


def raise_unpicklable(_context: Context) -> None:
    raise NeedsTwo(1, 2)


def print_and_finish(context: Context, payload: bytes) -> None:
    """Prints, logs and reports progress. The payload selects the outcome: "crash", "fail" or success."""
    print("printed by", context.execution_id)
    logging.getLogger("shop").warning("logged by %d", context.execution_id)
    context.progress(context.execution_id)
    if payload == b"crash":
        os._exit(3)
    if payload == b"fail":
        raise ValueError("no")


_next_began = threading.Event()
_left_behind: list[threading.Thread] = []


def leak_a_printing_thread(context: Context, _payload: bytes) -> None:
    """The first call starts a thread that prints and logs during the second call."""
    if _left_behind:
        _next_began.set()
        _left_behind.pop().join()
        print("my own line")
        raise ValueError("no")

    def talk() -> None:
        _next_began.wait()
        print_and_finish(context, b"")

    _left_behind.append(threading.Thread(target=contextvars.copy_context().run, args=(talk,)))
    _left_behind[0].start()


def claim_start_twice(context: Context, _payload: bytes) -> list[bool]:
    return [context.claim_start(), context.claim_start()]


def read_key(context: Context, payload: bytes) -> bytes | None:
    return context.get_key(payload.decode())


def print_until_file_exists(_context: Context, payload: bytes) -> None:
    print("é" * 20_000 + "working", end="")
    while not os.path.exists(payload):
        time.sleep(0.01)
    print(", done", end="")
