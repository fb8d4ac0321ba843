"""Starts Python programs by forking a process that has imported their code, since imports dominate a start.

`python -m tests.cluster.forks KIND` is that fork server, for one kind in `_IMPORTS`. It reads one JSON request a line,
and writes one line in response. It must also run in the environments of earlier releases.
"""

import atexit
import ctypes
import functools
import gc
import importlib
import json
import os
import runpy
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

MAIN = "raftsched.cli.main"
# What each kind of server imports. A fork imports the rest of its program by itself.
_IMPORTS = {
    "node": (MAIN, "raftsched.api.run"),
    "worker": (MAIN,),
    "script": ("raftsched.client.sync", "raftsched.client.context"),
    # The transport is left out, because the moment at which Celery imports it is under test.
    "celery": (
        *("celery.bin.celery", "celery.apps.worker", "celery.worker.consumer", "celery.concurrency.prefork"),
        *("raftsched.client.threadless", "raftsched.client.worker.app"),
    ),
}
# The kind of server for each module that may be forked. `raftsched node` is the exception.
_KINDS = {
    MAIN: "worker",
    "celery": "celery",
    "tests.cluster.faulty_node": "node",
    "tests.cluster.interrupted_examples": "worker",
    "tests.released.caller": "worker",
}
# The programs of the conformance suite. They import only the SDK and the standard library.
_SCRIPTS = Path(__file__).parents[1] / "conformance" / "programs"
# The interpreter and gRPC read these variables when a program starts, so a fork would ignore them.
_READ_AT_START = ("PYTHON", "GRPC_")
# The loader does too, so each value of these variables gets a separate server.
_READ_BY_LOADER = "LD_"


def can_fork(command: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Whether a fork can replace this command. Only tests fork, because benchmarks measure start time and memory."""
    return (
        "pytest" in sys.modules
        and bool(_kind(_split(command)[1]))
        and not any(name.startswith(_READ_AT_START) for name in environment)
    )


def _kind(command: Sequence[str]) -> str:
    """Returns the kind of server that can run the command, or "" if there is none."""
    match list(command[1:]):
        case ["-m", module, "node", *_] if module == MAIN:
            return "node"
        # gevent must patch the standard library before anything imports it.
        case ["-m", module, *arguments] if "--pool=gevent" not in arguments:
            return _KINDS.get(module, "")
    return "script" if command[0] == sys.executable and command[1:] and Path(command[1]).parent == _SCRIPTS else ""


def _split(command: Sequence[str]) -> tuple[str, Sequence[str]]:
    """Returns the network namespace that the command enters ("" for none), and the command that it runs there."""
    return (command[3], command[4:]) if list(command[:3]) == ["ip", "netns", "exec"] else ("", command)


class Fork:
    """A forked program in a new Unix session. Has the part of Popen's interface that `Process` uses."""

    def __init__(
        self, name: str, command: Sequence[str], cwd: Path, environment: Mapping[str, str], streams: Sequence[object]
    ) -> None:
        """`streams` has the paths of stdin, stdout and stderr. The fork has opened them when this returns."""
        network, command = _split(command)
        python, kind = command[0], _kind(command)
        loader = frozenset(item for item in environment.items() if item[0].startswith(_READ_BY_LOADER))
        # Forks inherit their parent's hash seed. Each node gets a separate parent, because equal seeds would hide code
        # that depends on the iteration order of a set. The code of an earlier release cannot acquire such a bug, and
        # the few nodes with a preloaded library are not worth further parents.
        has_own_seed = kind == "node" and python == sys.executable and loader <= os.environ.items()
        self._parent = _parent(python, cwd, kind, loader, name if has_own_seed else "")
        self.pid: int = self._parent.call(
            arguments=command[1:], environment=environment, streams=list(map(str, streams)), network=network
        )
        self.returncode: int | None = None

    def poll(self) -> int | None:
        with self._parent.lock:
            if self.returncode is None:
                self.returncode = self._parent.call(poll=self.pid)
        return self.returncode


class _Parent:
    """The test's connection to a fork server. The server exits when its stdin is closed."""

    def __init__(self, python: str, cwd: Path, kind: str, environment: Mapping[str, str]) -> None:
        self.lock = threading.RLock()
        command = [python, "-m", __name__, kind]
        # In a separate process group, the server survives Ctrl-C. Fixtures still need it to stop their nodes.
        self._popen = subprocess.Popen(
            command, cwd=cwd, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0
        )
        atexit.register(self._popen.communicate)

    def call(self, **request: object) -> Any:
        with self.lock:
            print(json.dumps(request), file=self._popen.stdin, flush=True)
            response = self._popen.stdout.readline()
        assert response, f"the forking process ended with status {self._popen.wait()}"
        return json.loads(response)


@functools.cache
def _parent(python: str, cwd: Path, kind: str, loader: frozenset[tuple[str, str]], _name: str) -> _Parent:
    return _Parent(python, cwd, kind, os.environ | dict(loader))


def _load(kind: str) -> None:
    # Collections would take a quarter of the time, and free little.
    gc.disable()
    for module in _IMPORTS[kind]:
        importlib.import_module(module)
    if MAIN in _IMPORTS[kind]:
        sys.modules[MAIN].main.commands.get(kind)
        # A fork runs the MAIN module again as `__main__`, and runpy warns if it is already imported.
        del sys.modules[MAIN]
    if kind == "node":
        # A node bundles the dashboard when it starts, and caches the result. Some earlier releases lack the function.
        getattr(sys.modules.get("raftsched.api.http.dashboard"), "_files", dict)()
    # A garbage collection in a fork would write to all imported objects, and so copy their memory pages.
    gc.freeze()
    gc.enable()


def _serve() -> dict[str, Any] | None:
    """Serves requests. Returns the start request in each fork, and None in the parent once stdin is closed."""
    for line in sys.stdin:
        request = json.loads(line)
        if "poll" in request:
            pid, status = os.waitpid(request["poll"], os.WNOHANG)
            print(json.dumps(os.waitstatus_to_exitcode(status) if pid else None), flush=True)
        elif os.fork() == 0:
            # The fork responds, not the parent, so that its process group exists before a test signals it.
            os.setsid()
            stdin, *outputs = request.pop("streams")
            with open(stdin, "rb") as first, open(outputs[0], "ab") as second, open(outputs[1], "ab") as third:
                print(os.getpid(), flush=True)
                for descriptor, file in enumerate((first, second, third)):
                    os.dup2(file.fileno(), descriptor)
            return request
    return None


def _run_command(arguments: list[str], environment: dict[str, str], network: str) -> None:
    if network:
        with open(f"/var/run/netns/{network}") as namespace:
            # Python has os.setns from 3.12 on.
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0):
                raise OSError(ctypes.get_errno(), f"cannot enter the network namespace {network}")
    os.environ.clear()
    os.environ.update(environment)
    if arguments[0] == "-m":
        sys.argv[1:] = arguments[2:]
        runpy.run_module(arguments[1], run_name="__main__", alter_sys=True)
    else:
        sys.argv[:], sys.path[0] = arguments, str(Path(arguments[0]).parent)
        runpy.run_path(arguments[0], run_name="__main__")


if __name__ == "__main__":
    _load(sys.argv[1])
    if wanted := _serve():
        _run_command(**wanted)
