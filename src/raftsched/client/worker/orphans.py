"""Reaps orphaned processes when the worker is PID 1 of a container. They would stay zombies and use up process ids.

Waiting for any child would steal the exit codes of handlers' own subprocesses, and `subprocess` reports a stolen code
as 0. Linux reparents orphans to the main thread, so only that thread's children are checked. A child that belongs to a
`Popen` or `multiprocessing` object is reaped through that object.
"""

import asyncio
import gc
import multiprocessing
import os
import subprocess
import threading
from typing import Any

from raftsched.common import system

_CHECK_INTERVAL_S = 0.5


async def reap_orphans() -> None:
    """Reaps orphans until it is cancelled. Returns immediately unless this is the main thread of PID 1."""
    if os.getpid() != 1 or threading.current_thread() is not threading.main_thread():
        return
    while True:
        zombie = system.first_zombie()
        await asyncio.sleep(_CHECK_INTERVAL_S)
        if zombie is not None and zombie == system.first_zombie():
            _reap_from(zombie)


def _reap_from(unreaped: int) -> None:
    """Reaps the zombie `unreaped`, which nobody has waited for, and then further zombies.

    It stops at the first zombie that belongs to a `Popen` or `multiprocessing` object.
    """
    commands = _running_popens()
    if unreaped in commands:
        commands[unreaped].poll()
    # Listing the children of multiprocessing also collects the exit codes of those that have ended.
    owned = {*commands, *(child.pid for child in multiprocessing.active_children())}
    while (zombie := system.first_zombie()) is not None and zombie not in owned:
        system.reap(zombie)


def _running_popens() -> dict[int, "subprocess.Popen[Any]"]:
    """Finds the Popen objects that still lack an exit code, by process id. `subprocess` keeps no list of them."""
    kinds: list[type] = [subprocess.Popen]
    for kind in kinds:
        kinds.extend(kind.__subclasses__())
    referrers = gc.get_referrers(*kinds)
    return {found.pid: found for found in referrers if type(found) in kinds and getattr(found, "returncode", 0) is None}
