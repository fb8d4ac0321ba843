"""Processes that start programs as another user have no gRPC threads between the fork and the exec."""

import os
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from tests.waiting import DEADLINE_S


def threads_in_a_fork() -> int:
    def report() -> None:
        os.write(1, b"%d" % len([*Path("/proc/self/task").iterdir()]))

    with grpc.insecure_channel("unix:unused"):
        return int(subprocess.check_output(["true"], preexec_fn=report, timeout=DEADLINE_S))


def last_line_of(script: str) -> bytes:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}
    command, root = [sys.executable, "-c", script], Path(__file__).parents[2]
    return subprocess.check_output(command, env=environment, cwd=root, timeout=DEADLINE_S).splitlines()[-1]


@pytest.mark.suite("long")
def test_a_fork_of_a_test_process_has_one_thread() -> None:
    # The process is new, because `preexec_fn`, unlike `user=`, also runs Python's fork hooks. Those of a TracerProvider
    # from an earlier test start threads.
    script = f"""if True:
        import pytest
        assert pytest.main(["--setup-only", "-p", "no:cacheprovider", {__file__!r}]) == 0
        from {__name__} import threads_in_a_fork
        print(threads_in_a_fork())
    """
    assert last_line_of(script) == b"1"


@pytest.mark.suite("long")
def test_a_fork_of_the_shell_worker_has_one_thread() -> None:
    # This module imports gRPC, which no other code does before a real shell worker has started.
    script = f"""if True:
        from raftsched.cli.main import main
        from raftsched.client import Worker
        from raftsched.client.transport import fork_support
        async def serve(*_):
            from {__name__} import threads_in_a_fork
            assert fork_support.is_off
            print(threads_in_a_fork())
        Worker._serve = serve
        main(["worker", "--shell", "--queue=shell"])
    """
    assert last_line_of(script) == b"1"


@pytest.mark.suite("long")
@pytest.mark.parametrize(("setting", "verdicts"), [("0", b"{False}"), ("1", b"{True}")])
def test_the_trial_of_fork_support_is_not_misled_by_a_channel_that_closes(setting: str, verdicts: bytes) -> None:
    script = f"""if True:
        import os
        os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "{setting}"
        import grpc
        from raftsched.client.transport.fork_support import _restarts_threads
        def fork():
            channels.pop().close()
            return os.fork()
        channels, verdicts = [], set()
        for _ in range(10):
            channels.append(grpc.insecure_channel("unix:unused"))
            while (verdict := _restarts_threads(fork)) is None:
                pass
            verdicts.add(verdict)
        print(verdicts)
    """
    assert last_line_of(script) == verdicts
