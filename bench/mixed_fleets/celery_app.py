"""The Celery application of the workers and of beat, with the settings that Celery's manual gives for long tasks."""

import os

from celery import Celery, Task, signals

from bench.mixed_fleets.handler import (
    ATTEMPTS,
    CELERY_USUAL,
    DEAD_ATTEMPTS,
    DEAD_TAG,
    FIRST_BACKOFF_S,
    HANDLERS,
    OWN_DEFAULTS,
    note,
    run,
)

app = Celery("bench", broker=os.environ["BENCH_ADDRESS"])
app.conf.update(task_ignore_result=True, task_acks_late=True, worker_prefetch_multiplier=1)
app.conf.beat_schedule = {
    "tick": {"task": "other", "schedule": 1.0, "args": ("tick", 1), "options": {"priority": CELERY_USUAL}}
}


def handle(task: Task, tag: str, run_ms: int) -> None:
    try:
        run(tag, run_ms, task.request.retries + 1)
    except ConnectionError:
        if tag != DEAD_TAG:
            raise
        # After the last attempt, `retry` raises MaxRetriesExceededError, which `autoretry_for` does not cover.
        raise task.retry(countdown=FIRST_BACKOFF_S, max_retries=DEAD_ATTEMPTS - 1) from None


for name in HANDLERS:
    app.task(
        name=name,
        bind=True,
        autoretry_for=(ConnectionError,),
        max_retries=ATTEMPTS - 1,
        retry_backoff=FIRST_BACKOFF_S,
        retry_jitter=False,
    )(handle)
# Without `autoretry_for`, Celery retries nothing.
app.task(name=OWN_DEFAULTS, bind=True, autoretry_for=(ConnectionError,))(handle)


@signals.worker_ready.connect
def on_ready(**_details: object) -> None:
    note("ready")
