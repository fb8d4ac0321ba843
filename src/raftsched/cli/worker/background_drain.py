"""Implements `--drain-in-background`: the process that a service manager watches ends while the worker still drains.

A restart thus starts the new worker at once, and the old one finishes its commands and reports their outcomes.
"""

import os
import signal
import threading
import time
from typing import NoReturn

from raftsched.client import App
from raftsched.common import system

# How long the parent waits for the worker after a stop signal. An idle worker ends within this time.
_PARENT_WAITS_S = 2.0
# A stop signal may have been sent to both processes. The worker handles its own first, because the parent's request
# would otherwise make it a second signal, which ends the grace period.
_OWN_SIGNAL_FIRST_S = 0.2


def continue_in_child(app: App) -> None:
    """Forks, and returns only in the child, which stops `app` once the parent is stopped or killed.

    The parent passes SIGHUP on, and exits with the child's status. No thread may exist yet.

    PID 1 does not fork, and so drains in the foreground: at its exit, the kernel kills all processes of its container.
    """
    if os.getpid() == 1:
        return
    read_end, write_end = os.pipe()
    restore_mask = system.block_signals((*system.STOP_SIGNALS, *system.HANGUP_SIGNALS))
    if child := system.fork():
        os.close(read_end)
        stopping = threading.Thread(target=_leave_child, args=(write_end,), daemon=True)
        for number in system.STOP_SIGNALS:
            signal.signal(number, lambda _number, _frame: None if stopping.ident else stopping.start())
        for number in system.HANGUP_SIGNALS:
            signal.signal(number, lambda number, _frame: os.kill(child, number))
        restore_mask()
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        os._exit(status if status >= 0 else 128 - status)
    os.close(write_end)
    system.start_own_group()
    threading.Thread(target=_stop_after_parent, args=(read_end, app), name="raftsched-parent", daemon=True).start()
    restore_mask()


def _leave_child(write_end: int) -> NoReturn:
    os.close(write_end)
    time.sleep(_PARENT_WAITS_S)
    os._exit(0)


def _stop_after_parent(read_end: int, app: App) -> None:
    os.read(read_end, 1)
    time.sleep(_OWN_SIGNAL_FIRST_S)
    if not app.stopping:
        app.stop()
