"""Decides whether gRPC runs with its *fork support*, which restarts its threads in every forked child.

gRPC's core reads GRPC_ENABLE_FORK_SUPPORT once: at the first use in grpcio 1.86, and at the import in several earlier
releases. The default is on, and neither value suits every process:

* With fork support, those threads crash a child that inherits an unfinished call of `grpc.aio`, which a worker always
  has. They also abort a child that closes its descriptors before an exec.
* Without it, a child cannot use gRPC if the parent had any channel open. A pre-fork server depends on that if it loads,
  say, an OTLP exporter before it forks.

So raftsched turns it off for a worker, and for a client if no other code is likely to need it. It then restores the
environment, because other programs make their own choice. If other code has started gRPC with fork support, a worker
refuses to fork.
"""

import contextlib
import functools
import os
import sys
import time
from collections.abc import Callable, Iterator
from types import ModuleType

from raftsched.client.transport import stand_in
from raftsched.common import system

VARIABLE = "GRPC_ENABLE_FORK_SUPPORT"
# Earlier releases of grpcio do not crash children.
_FIRST_CRASHING_RELEASE = (1, 80)
# Modules that are loaded only in gunicorn, uWSGI and Celery's command.
_PRE_FORK_SERVERS = ("gunicorn.arbiter", "uwsgi", "celery.bin.worker")
# The longest wait for a new thread of gRPC to give itself its name.
_NAMING_S = 1.0
_CHILDREN_CRASH = (
    "gRPC was started with its fork support before this worker, and would crash the forked child at random: start this"
    f" program with the environment variable {VARIABLE}=0"
)

# Whether raftsched has set the variable, which `start_grpc` then removes.
_has_set_variable = False
# Whether raftsched had set the variable before anybody imported gRPC, and has left it set since.
_has_set_it_first = False
# Whether raftsched was the first to import gRPC, and the variable was 0 then.
_was_zero_at_import = False
# Whether `start_grpc` has run in this process, or in one that it was forked from.
has_started = False
# Whether fork support is known to be off. It is False if other code may have started gRPC first.
is_off = False
# The workers that are serving while fork support may be on.
_exposed_workers: set[object] = set()
# Whether a trial has found fork support on. It is None until a trial has had a result.
_is_on: bool | None = None


def turn_off_fork_support() -> None:
    """Decides for a worker, before the application's code runs. That code can still change gRPC's other settings."""
    global _has_set_variable, _has_set_it_first
    if not has_started and stand_in.current is None and VARIABLE not in os.environ:
        os.environ[VARIABLE] = "0"
        _has_set_variable = True
        _has_set_it_first = "grpc" not in sys.modules


@contextlib.contextmanager
def importing_grpc() -> Iterator[None]:
    """Surrounds the import of gRPC. If that reads no settings, `start_grpc` decides again, with more knowledge."""
    global _was_zero_at_import
    is_first = "grpc" not in sys.modules
    sets_variable = is_first and VARIABLE not in os.environ and not _will_fork()
    if sets_variable:
        os.environ[VARIABLE] = "0"
    _was_zero_at_import |= is_first and os.environ.get(VARIABLE) == "0"
    try:
        yield
    finally:
        if sets_variable:
            os.environ.pop(VARIABLE, None)


def start_grpc() -> None:
    """Makes gRPC read its settings. Call it before any other use of gRPC; only the first call has an effect."""
    global has_started, is_off
    if has_started or stand_in.current is not None:
        return
    with importing_grpc():
        import grpc

    is_shared = _other_code_uses(grpc)
    if not is_shared and not _will_fork():
        turn_off_fork_support()
    is_zero = os.environ.get(VARIABLE) == "0"
    is_off = is_zero and (_has_set_it_first or (_was_zero_at_import and not is_shared))
    if is_zero and _has_set_variable:
        # A channel connects only for a call. Lighter objects do not start the core in every release.
        grpc.insecure_channel("unix:unused").close()
        os.environ.pop(VARIABLE, None)
    has_started = True


def turn_off_in_new_processes() -> None:
    """A handler process imports the main module before any code of the worker runs, so only a variable reaches it."""
    os.environ.setdefault(VARIABLE, "0")


@contextlib.contextmanager
def protecting_children() -> Iterator[None]:
    """Surrounds a worker's run. If fork support turns out to be on, forks raise RuntimeError meanwhile."""
    start_grpc()
    worker = object()
    if not is_off and stand_in.current is None and _release_crashes():
        _watch_forks()
        _exposed_workers.add(worker)
    try:
        yield
    finally:
        _exposed_workers.discard(worker)


def _release_crashes() -> bool:
    import grpc

    return tuple(map(int, grpc.__version__.split(".")[:2])) >= _FIRST_CRASHING_RELEASE


def _other_code_uses(grpc: ModuleType) -> bool:
    """Whether a module outside raftsched and gRPC has imported gRPC, or one of its functions that open a channel."""
    entries = {id(grpc), id(grpc.aio), id(grpc.insecure_channel), id(grpc.secure_channel)}
    for name, module in sys.modules.copy().items():
        if issubclass(type(module), ModuleType) and not name.startswith(("raftsched.", "grpc.")):
            # `vars` would load a lazy module.
            values = object.__getattribute__(module, "__dict__").copy().values()
            if module is not grpc and not entries.isdisjoint(map(id, values)):
                return True
    return False


def _will_fork() -> bool:
    """Whether this is the master of a pre-fork server. Its application may yet import a library that uses gRPC."""
    return any(name in sys.modules for name in _PRE_FORK_SERVERS) and not system.is_forked_worker()


@functools.cache
def _watch_forks() -> None:
    system.check_forks(_refuse_fork)


def _refuse_fork(fork: Callable[[], int]) -> None:
    """gRPC cannot be asked for its setting, so a trial precedes the first fork. Most programs never get here."""
    global _is_on, is_off
    if _exposed_workers and _is_on is None:
        _is_on = _restarts_threads(fork)
        is_off = _is_on is False
    if _exposed_workers and _is_on:
        raise RuntimeError(_CHILDREN_CRASH)


def _restarts_threads(fork: Callable[[], int]) -> bool | None:
    """Whether a fork replaces gRPC's threads, as it does with fork support. None if there are none to observe."""
    import grpc

    def supervisors() -> set[int]:
        # Unlike the others, this thread lasts as long as any channel.
        return {thread for thread, name in system.thread_names() if name == b"lifeguard"}

    if not supervisors():
        return None
    # Without a channel of the trial's own, the thread could end because the last other channel has just closed.
    with grpc.insecure_channel("unix:unused"):
        # A thread that has just started has no name yet.
        before = {thread for thread, _ in system.thread_names()}
        if not (child := fork()):
            os._exit(0)
        # The application may reap its children in a signal handler.
        with contextlib.suppress(ChildProcessError):
            os.waitpid(child, 0)
        deadline_s = time.monotonic() + _NAMING_S
        while not (after := supervisors()) and time.monotonic() < deadline_s:
            time.sleep(0.001)
    return before.isdisjoint(after)
