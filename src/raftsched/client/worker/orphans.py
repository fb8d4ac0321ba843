"""Reaps orphans when the worker is a container's first process. They would stay zombies and use up process ids.

Waiting for any child would steal exit codes from handlers, and `subprocess` reports a stolen code as 0. Linux gives
orphans to the main thread, so only that thread's children are looked at, and a child with an owner is reaped through
its owner.
"""

import asyncio
import contextlib
import gc
import multiprocessing
import os
import subprocess
import threading
from typing import Any

_LOOK_EVERY_S = 0.5
# __WNOTHREAD in wait(2): leaves out the children of other threads.
_THIS_THREAD_ONLY = 0x20000000


async def reap_orphans() -> None:
    """Runs until it is cancelled. Returns at once unless this is the main thread of process 1."""
    if os.getpid() != 1 or threading.current_thread() is not threading.main_thread():
        return
    while True:
        zombie = _first_zombie()
        await asyncio.sleep(_LOOK_EVERY_S)
        if zombie is not None and zombie == _first_zombie():
            _reap_from(zombie)


def _reap_from(neglected: int) -> None:
    """Reaps a zombie that nobody is waiting for, and the ownerless zombies after it."""
    commands = _commands()
    if neglected in commands:
        commands[neglected].poll()
    # Listing the children of multiprocessing also collects the exit codes of those that have ended.
    owned = {*commands, *(child.pid for child in multiprocessing.active_children())}
    while (zombie := _first_zombie()) is not None and zombie not in owned:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(zombie, os.WNOHANG)


def _first_zombie() -> int | None:
    try:
        found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT | _THIS_THREAD_ONLY)
    except ChildProcessError:
        return None
    return None if found is None else found.si_pid


def _commands() -> dict[int, "subprocess.Popen[Any]"]:
    """Finds the Popen objects that still lack an exit code, by process id. `subprocess` keeps no list of them."""
    kinds: list[type] = [subprocess.Popen]
    for kind in kinds:
        kinds.extend(kind.__subclasses__())
    referrers = gc.get_referrers(*kinds)
    return {found.pid: found for found in referrers if type(found) in kinds and getattr(found, "returncode", 0) is None}
