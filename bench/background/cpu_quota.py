"""Imitates a machine with little CPU time to spare, by stopping a process whenever it has used up its quota."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psutil

_CHECK_EVERY_S = 0.01
# The quota follows the mean need over this time, and unused quota is kept for the second.
_MEAN_OVER_S, _KEPT_S = 5.0, 0.5


@contextmanager
def cpu_quota(pid: int, needed_s: Callable[[], float], factor: float) -> Iterator[None]:
    """Gives a process `factor` times as much CPU time as the counter `needed_s` gains, after measuring that first.

    So the process is as busy on a fast machine as on a slow or a shared one.
    """
    process, ended = psutil.Process(pid), threading.Event()

    def used_s() -> float:
        times = process.cpu_times()
        return times.user + times.system

    def enforce() -> None:
        needs, left_s, last_used_s = deque([(time.monotonic(), needed_s())]), 0.0, used_s()
        while not ended.wait(_CHECK_EVERY_S):
            last_s, now_s, now_used_s = needs[-1][0], time.monotonic(), used_s()
            needs.append((now_s, needed_s()))
            while now_s - needs[1][0] >= _MEAN_OVER_S:
                needs.popleft()
            if (measured_s := now_s - needs[0][0]) >= _MEAN_OVER_S:
                cores = factor * (needs[-1][1] - needs[0][1]) / measured_s
                left_s = min(left_s + cores * (now_s - last_s) - (now_used_s - last_used_s), cores * _KEPT_S)
                (process.suspend if left_s < 0 else process.resume)()
            last_used_s = now_used_s
        process.resume()

    with ThreadPoolExecutor(1) as thread:
        enforcing = thread.submit(enforce)
        try:
            yield
        finally:
            ended.set()
        enforcing.result()
