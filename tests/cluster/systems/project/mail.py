"""An application with thread and async tasks. As a script, it runs its worker."""

import asyncio
import json
import os
import sys
import threading
import time

from raftsched.client import PermanentError, Worker, current_context

app = Worker()


@app.task
def welcome(name: str) -> str:
    print("welcoming", ascii(name))
    return f"hello, {name}"


@app.task
async def length(text: str) -> int:
    await asyncio.sleep(0)
    return len(text)


@app.task
def fail() -> None:
    try:
        json.loads("{")
    except ValueError as error:
        raise PermanentError("it failed") from error


@app.task
def press(key: str) -> str:
    """Presses Ctrl-C or Ctrl-Break in the worker's console, and finishes only when the worker drains."""
    if sys.platform == "win32":
        import ctypes

        # A console delivers each such key to a process by starting a thread at CtrlRoutine.
        kernel = ctypes.windll.kernel32
        kernel.CreateThread(None, 0, kernel.CtrlRoutine, ctypes.c_void_p({"C": 0, "Break": 1}[key]), 0, None)
    else:
        os.kill(os.getpid(), {"C": 2, "Break": 21}[key])
    while not current_context().draining:
        time.sleep(0.01)
    return "finished in " + ("the main thread" if threading.current_thread() is threading.main_thread() else "a thread")


if __name__ == "__main__":
    if sys.argv[1:] == ["--selector-loop"]:
        asyncio.events.new_event_loop = asyncio.SelectorEventLoop
    app.run()
