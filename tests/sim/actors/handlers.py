"""Defines the behaviour of each simulated handler: how long it runs, and how it ends."""

import random

from raftsched.model.retry import RETURNED_CLASS, SHUTDOWN_CLASS, UNKNOWN_FIELD_CLASS
from tests.sim.actors.worker_state import LeasedExecution, Result
from tests.sim.world.timeline import MILLISECOND_US, SECOND_US

HANDLERS = (
    "quick",
    "quick",
    "quick",
    "slow",
    "flaky",
    "broken",
    "timed",
    "snoozing",
    "fussy",
    "once",
    "once",
    "moody",
    "moody",
)
# This handler claims a dedup key first.
ONCE = "once"
# This handler fails permanently in executions with even ids, so a replay may succeed.
MOODY = "moody"
# These handlers may either succeed or produce a dead letter.
UNSURE = ("timed", ONCE, MOODY)
# These handlers never succeed, so they produce dead letters.
FAILING = ("broken", "fussy")
# The non-retryable error class that the "fussy" handler raises.
FATAL = "sim.Fatal"
# The "timed" handler exceeds this timeout in half of its attempts.
RUN_TIMEOUT_MS = 3_000
LONGEST_DELAY_MS = 3_000
# The fraction of "flaky" failures that request a specific retry delay.
OWN_DELAY_SHARE = 0.3


def duration_us(handler: str, rng: random.Random) -> int:
    """Returns a random duration for one attempt of the handler."""
    quick_us = rng.randint(MILLISECOND_US, 150 * MILLISECOND_US)
    if handler == "slow":
        return rng.randint(600 * MILLISECOND_US, 6 * SECOND_US)
    if handler == "timed":
        return rng.choice((50 * MILLISECOND_US, 5 * SECOND_US))
    return quick_us


def max_attempts(handler: str) -> int:
    """Returns the `max_attempts` with which jobs of this handler are created."""
    return 6 if handler in ("flaky", *UNSURE) else 3


def outcome(leased: LeasedExecution, rng: random.Random, *, ended_ms: int, cluster_ms: int) -> Result:
    """Returns the result of an attempt that ran to completion."""
    handler, spread = leased.handler, len(leased.key)
    fails = handler in FAILING or (handler == "flaky" and leased.attempt <= spread % 3)
    fails = fails or (handler == ONCE and not leased.is_done) or (handler == MOODY and leased.execution % 2 == 0)
    result = Result(leased, not fails, ended_ms, cluster_ms)
    if handler == "snoozing" and rng.random() < 0.5:
        result.succeeded, result.snoozes = False, True
        result.retry_after_ms = rng.randint(1, LONGEST_DELAY_MS)
        result.error_class = SHUTDOWN_CLASS if leased.token % 2 else UNKNOWN_FIELD_CLASS if spread % 2 else ""
        if leased.token % 6 == 0:
            result.error_class, result.retry_after_ms = RETURNED_CLASS, 1
    elif fails:
        result.permanent = handler == MOODY or (handler == "broken" and spread % 2 == 0)
        result.error_class = FATAL if handler == "fussy" else "sim.Error"
        if handler == "broken" and result.permanent and leased.execution % 3 == 0:
            # The worker hands the execution over.
            result.cancels, result.retry_after_ms = True, 1 + leased.token % LONGEST_DELAY_MS
        if handler == "flaky" and rng.random() < OWN_DELAY_SHARE:
            result.retry_after_ms = rng.randint(1, LONGEST_DELAY_MS)
    return result
