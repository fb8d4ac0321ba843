"""The Celery application of the benchmark, which measure.py configures through the environment.

`python -m bench.celery.app SENDERS [TASKS]` forks senders, which send that many tasks in total, or else never stop.
Senders and workers append a record of two numbers to a shared file, for each task that they have sent or run.
"""

import itertools
import multiprocessing.connection
import os
import struct
import sys
import time
from collections.abc import Iterable

from celery import Celery, current_task

_RECORD = struct.Struct("qq")
_RECORDS = os.open(os.environ["BENCH_RECORDS"], os.O_WRONLY | os.O_APPEND)
_WORKER = int(os.environ.get("BENCH_WORKER", "0"))
_TASK_S = float(os.environ.get("BENCH_TASK_MS", "0")) / 1_000
_REPORTS = int(os.environ.get("BENCH_REPORTS", "0"))
_REPORT_PAUSE_S = 0.05

app = Celery("bench", broker=os.environ["BENCH_URL"])
app.conf.task_acks_late = bool(os.environ.get("BENCH_ACKS_LATE"))
if os.environ.get("BENCH_RESULTS"):
    app.conf.result_backend = app.conf.broker_url
else:
    app.conf.task_ignore_result = True


@app.task(name="record")
def record(number: int) -> None:
    if _TASK_S:
        time.sleep(_TASK_S)
    for step in range(_REPORTS):
        began_ns = time.perf_counter_ns()
        current_task.update_state(state="PROGRESS", meta={"step": step})
        os.write(_RECORDS, _RECORD.pack(_WORKER, time.perf_counter_ns() - began_ns))
        time.sleep(_REPORT_PAUSE_S)
    os.write(_RECORDS, _RECORD.pack(_WORKER, number))


def send(sender: int, numbers: Iterable[int]) -> None:
    for number in numbers:
        began_ns = time.perf_counter_ns()
        record.delay(number)
        os.write(_RECORDS, _RECORD.pack(sender, time.perf_counter_ns() - began_ns))


def main(senders: int, tasks: int | None = None) -> int:
    # The senders inherit the transport's modules, so that they start within moments of each other.
    app.connection_for_write().get_transport_cls()
    processes = []
    for sender in range(senders):
        numbers = itertools.count(sender, senders) if tasks is None else range(sender, tasks, senders)
        processes.append(multiprocessing.get_context("fork").Process(target=send, args=(sender, numbers), daemon=True))
        processes[-1].start()
    while processes:
        multiprocessing.connection.wait([process.sentinel for process in processes])
        if any(process.exitcode for process in processes):
            return 1
        processes = [process for process in processes if process.exitcode is None]
    return 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
