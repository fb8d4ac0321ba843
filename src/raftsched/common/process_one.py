"""Lets SIGTERM end a program that runs as PID 1, as it does in a container without an init process.

The kernel discards a signal for which PID 1 has no handler; see pid_namespaces(7). This module is loaded before
anything slow, so it imports only the standard library.
"""

import os
import signal
import threading


def exit_at_sigterm() -> None:
    """Makes SIGTERM end PID 1 immediately, like any other process, until the program installs its own handler."""
    is_main = threading.current_thread() is threading.main_thread()
    if os.getpid() == 1 and is_main and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        # SystemExit is not used, because a module that is being imported could catch it.
        signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))
