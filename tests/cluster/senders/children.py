"""Starts child processes in each usual way, for test_handler_children.py. Importing it does not import gRPC."""

import asyncio
import multiprocessing
import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any

from raftsched import App, ForkedWhileOpen, SyncClient

_DEADLINE_S = 30
_fork = multiprocessing.get_context("fork")
# They stay open, because closing a terminal sends its child SIGHUP.
_terminals: list[int] = []

app = App()


@app.task(name="ignored", queue="unserved")
def ignored() -> None:
    pass


def threads() -> int:
    """A child crashes only at random. But it has the threads that crash it whenever it has more than one."""
    return len(os.listdir("/proc/self/task"))


def _fork_with_terminal() -> int:
    child, terminal = os.forkpty()
    if child:
        _terminals.append(terminal)
    return child


def _in_fork(function: Callable[[], int], fork: Callable[[], int] | None = None) -> int:
    if not (child := (fork or os.fork)()):
        code = 100
        try:
            code = function()
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def _in_executor() -> int:
    with ProcessPoolExecutor(1, _fork) as pool:
        return pool.submit(threads).result(_DEADLINE_S)


def _in_pool() -> int:
    with _fork.Pool(1) as pool:
        return pool.apply_async(threads).get(_DEADLINE_S)


def _before_exec() -> int:
    return int(subprocess.check_output(["true"], preexec_fn=lambda: os.write(1, b"%d" % threads())))


def _send() -> int:
    return int(app.client.get(ignored.send().job_id).handler == "ignored")


def _open_client() -> int:
    try:
        with SyncClient() as client:
            client.status()
    except ForkedWhileOpen as error:
        return int("app.client" in str(error))
    return 0


def _use_other_library() -> int:
    """Both of gRPC's APIs would hang, whatever their timeout."""
    import grpc

    async def call(api: Any) -> None:
        channel = api.insecure_channel(os.environ["RAFTSCHED_NODES"], [("grpc.enable_http_proxy", 0)])
        response = channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=_DEADLINE_S)
        if api is grpc.aio:
            await response

    refusals = 0
    for api in (grpc, grpc.aio):
        try:
            asyncio.run(call(api))
        except ForkedWhileOpen as error:
            refusals += "spawn" in str(error)
    return refusals // 2


# Each returns 1 if all is well.
WAYS: dict[str, Callable[[], int]] = {
    "fork": lambda: _in_fork(threads),
    "forkpty": lambda: _in_fork(threads, _fork_with_terminal),
    "executor": _in_executor,
    "pool": _in_pool,
    "preexec_fn": _before_exec,
    "send": lambda: _in_fork(_send),
    "client": lambda: _in_fork(_open_client),
    "library": lambda: _in_fork(_use_other_library),
}


def start_children(ways: list[str]) -> dict[str, int | str]:
    """Returns the outcome of each way, and the variable as another program sees it."""
    outcomes: dict[str, int | str] = {}
    for way in ways:
        try:
            outcomes[way] = WAYS[way]()
        except RuntimeError as error:
            outcomes[way] = str(error)
    echo = ["sh", "-c", 'printf %s "$GRPC_ENABLE_FORK_SUPPORT"']
    return {**outcomes, "inherited": subprocess.check_output(echo, text=True)}
