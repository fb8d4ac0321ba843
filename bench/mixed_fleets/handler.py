"""The handler of the Python workers, which asynq.go repeats in Go. systems.py configures it through the environment.

It appends a line to a shared file for each start, success and failure.
"""

import os
import time
from pathlib import Path

HANDLERS = ("work", "other")
# The jobs of this handler keep each system's own default retry policy.
OWN_DEFAULTS = "defaults"
# The default retry policy of raftsched's `Worker`, which all other jobs get in every system. The backoff doubles.
ATTEMPTS, FIRST_BACKOFF_S = 3, 1
# Jobs with this tag go to a dead endpoint. They always fail, and have more attempts, with a fixed backoff.
DEAD_TAG, DEAD_ATTEMPTS = "dead", 15
# Celery's priorities on Redis, where 0 is the highest.
CELERY_URGENT, CELERY_USUAL = 0, 9


def note(outcome: str, tag: str = "-", attempt: int = 0) -> None:
    with Path(os.environ["BENCH_EVENTS"]).open("a") as events:
        events.write(f"{outcome} {os.environ['BENCH_WORKER']} {tag} {attempt} {time.time()}\n")


def run(tag: str, run_ms: int, attempt: int) -> None:
    """Sleeps, or fails at once: for a dead endpoint, on a broken worker, or while the file of an outage exists."""
    note("started", tag, attempt)
    if tag == DEAD_TAG or os.environ["BENCH_BROKEN"] or Path(os.environ["BENCH_OUTAGE"]).exists():
        note("failed", tag, attempt)
        raise ConnectionError("no connection to the database")
    time.sleep(run_ms / 1_000)
    note("succeeded", tag, attempt)
