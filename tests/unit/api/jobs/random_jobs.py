"""Generates valid jobs with all the fields that conversion moves into columns."""

import random
from datetime import timedelta
from typing import Any

from raftsched.model import limits
from raftsched.store.records.stored_count_rows import WATCH_LABEL, WATCH_VALUE
from raftsched.v1 import job_pb2
from tests.unit.state.support.machines import START_MS

LABELS = [("a", ""), ("a", "ü\u00a0"), ("ab", "c"), ("z", "1"), ("z", "2"), (WATCH_LABEL, WATCH_VALUE)]
UNKNOWN_FIELD = b"\xf8\x7f\x01"


def job(**fields: Any) -> job_pb2.Job:
    return job_pb2.Job(**{"handler": "h", "run_at": {}, **fields})


def any_job(rng: random.Random) -> job_pb2.Job:
    span = timedelta(seconds=rng.randint(1, 3))
    schedules = [
        {},
        {"run_at": {"seconds": START_MS // 1000 + rng.randint(-2, 2), "nanos": rng.randrange(2)}},
        {"delay": span * rng.randrange(2)},
        {"cron": {"expression": f"{rng.choice('01H~')} 0 1 * *"}},
        {"interval": {"every": span}, "start_delay": rng.choice([None, span])},
    ]
    return job(
        name=rng.choice([None, f"näme {rng.random()}"]),
        namespace=rng.choice(["", "default", "other"]),
        payload=rng.randbytes(rng.randrange(3)),
        labels=dict(rng.sample(LABELS, rng.randrange(4))),
        tenant=rng.choice(["", "a", "ü" * limits.TENANT_MAX_LENGTH]),
        **rng.choice([{}, {"concurrency_key": f"k{rng.randrange(9)}", "concurrency_limit": rng.randrange(3)}]),
        jitter=rng.choice([None, span]),
        **rng.choice(schedules),
    )
