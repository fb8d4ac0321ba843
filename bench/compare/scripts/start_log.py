"""Records the time of each handler call in a per-process file, as a double of milliseconds since the epoch."""

import os
import threading
import time
from array import array

_starts = array("d")
_flusher: threading.Thread | None = None


def record_start() -> None:
    """Records the current time. A handler calls this first."""
    global _flusher
    _starts.append(time.time_ns() / 1e6)
    # The thread starts on first use because Celery forks its workers, and threads do not survive a fork.
    if _flusher is None:
        _flusher = threading.Thread(target=_flush, daemon=True)
        _flusher.start()


def _flush() -> None:
    path = os.path.join(os.environ["BENCH_STARTS"], f"{os.getpid()}.starts")
    written = 0
    while True:
        time.sleep(0.05)
        count = len(_starts)
        if count > written:
            with open(path, "ab") as file:
                file.write(_starts[written:count].tobytes())
            written = count
