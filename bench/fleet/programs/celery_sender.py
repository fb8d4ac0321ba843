"""Sends Celery tasks in a loop, and records them as ../sends.py describes: `celery_sender.py ADDRESS FILE SECONDS`."""

import mmap
import signal
import sys
import time
from pathlib import Path

from celery import Celery

READY, START_US, SENDS, ENDED, RECORDS = range(5)


def now_us() -> int:
    return time.time_ns() // 1_000


def handle(order: dict[str, int]) -> int:
    return order["customer"]


def main(address: str, path: str, seconds: str) -> None:
    app = Celery("fleet", broker=f"redis://{address}/0")
    task = app.task(name="h", ignore_result=True)(handle)
    with Path(path).open("r+b") as file:
        log = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
    log[READY] = 1
    while not log[START_US]:
        time.sleep(0.01)
    while (began_us := now_us()) < log[START_US] + float(seconds) * 1e6:
        task.delay({"customer": log[SENDS], "sent_us": began_us})
        record = RECORDS + 3 * log[SENDS]
        log[record], log[record + 1] = began_us, now_us()
        log[SENDS] += 1
    log[ENDED] = 1
    signal.pause()


if __name__ == "__main__":
    main(*sys.argv[1:])
