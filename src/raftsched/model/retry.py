"""Decides whether a failed execution is retried, and computes its backoff.

Replicas must agree to the millisecond. The float settings (multiplier, jitter) are first turned into exact integer
ratios, and all further arithmetic uses integers. So the result depends neither on the C library's pow() nor on a
rounding mode.
"""

from collections.abc import Collection, Iterable
from functools import lru_cache

from raftsched.model.jitter import mix64
from raftsched.v1 import job_pb2

# The growth factor is a fixed-point number with this many fractional bits.
_SCALE_BITS = 32
# The error class of an attempt that exceeded its run timeout, whether the cluster or the worker noticed it first.
RUN_TIMEOUT_CLASS = "raftsched.RunTimeout"
# The class of the snooze by which a stopping worker releases an execution whose handler it had to interrupt.
SHUTDOWN_CLASS = "raftsched.Shutdown"
# The class of a run that starts at most once, and whose worker died or was cut off for too long.
OUTCOME_UNKNOWN_CLASS = "raftsched.OutcomeUnknown"
# The class of the snooze with which an execution waits for its children or a signal.
WAITING_CLASS = "raftsched.Waiting"
# The class of the snooze with which a flow frees its slot while all its steps are between two tries. The report's error
# is the name of the step whose pause ends first.
PAUSED_CLASS = "raftsched.Paused"
# The class of the snooze by which a worker leaves a flow to newer code, which has a patch that the flow has passed.
UNKNOWN_PATCH_CLASS = "raftsched.UnknownPatch"
# The class of the snooze by which a Celery worker returns a task that it has not run.
RETURNED_CLASS = "raftsched.Returned"
# The class of the snooze that replaces a failure while a circuit breaker is open.
CIRCUIT_OPEN_CLASS = "raftsched.CircuitOpen"
# The class of the snooze by which a worker leaves a payload with an unknown field to a worker with newer code.
UNKNOWN_FIELD_CLASS = "raftsched.UnknownField"
# The class of a parent that returned, and has a failed child that none of its waits had reported.
CHILD_FAILED_CLASS = "raftsched.ChildFailed"
# A base class of an error that is permanent only because its job must not run twice. It may still show an outage.
LAST_ATTEMPT_CLASS = "raftsched.LastAttempt"


def is_retryable(error_classes: Iterable[str], non_retryable: Collection[str]) -> bool:
    """Whether an error may be retried. `error_classes` has the error's class and its base classes."""
    return not any(name in non_retryable for name in error_classes)


def backoffs_ms(
    attempt: int,
    *,
    initial_ms: int,
    max_ms: int,
    multiplier: float,
    jitter: float,
    backoff: int = job_pb2.BACKOFF_EXPONENTIAL,
) -> range:
    """Returns the possible delays after the failure of `attempt` (from 1), which are at most max_ms.

    `backoff`, a value of raftsched.v1.Backoff, says how the delay grows. EXPONENTIAL gives initial_ms ×
    multiplier^(attempt - 1), LINEAR gives initial_ms × attempt, and FIXED gives initial_ms.

    `jitter` (0–1) is the fraction of that delay that varies: the range is [delay × (1 - jitter), delay].
    """
    if backoff == job_pb2.BACKOFF_FIXED:
        delay_ms = min(initial_ms, max_ms)
    elif backoff == job_pb2.BACKOFF_LINEAR:
        delay_ms = min(initial_ms * max(attempt, 1), max_ms)
    else:
        delay_ms = _full_delay_ms(attempt, initial_ms, max_ms, multiplier)
    numerator, denominator = min(max(jitter, 0.0), 1.0).as_integer_ratio()
    return range(delay_ms - delay_ms * numerator // denominator, delay_ms + 1)


def jittered_ms(delays_ms: range, execution: int, attempt: int) -> int:
    """Chooses one of the delays, by a hash of execution and attempt."""
    if len(delays_ms) == 1:
        return delays_ms.start
    return delays_ms[-1] - mix64(mix64(execution) + attempt) % len(delays_ms)


@lru_cache(maxsize=4096)
def _full_delay_ms(attempt: int, initial_ms: int, max_ms: int, multiplier: float) -> int:
    if initial_ms <= 0 or max_ms <= 0:
        return 0
    if initial_ms >= max_ms:
        return max_ms
    one = 1 << _SCALE_BITS
    numerator, denominator = max(multiplier, 1.0).as_integer_ratio()
    factor = (numerator << _SCALE_BITS) // denominator
    # `enough` is the growth factor that takes the delay from initial_ms to max_ms. More growth would not change the
    # result, so every product is capped at it, which keeps the integers small.
    enough = (max_ms << _SCALE_BITS) // initial_ms + 1
    growth = one
    exponent = max(attempt, 1) - 1
    # The loop raises the multiplier to the power `attempt - 1` by repeated squaring, so even attempt 10,000 needs only
    # fourteen rounds.
    while exponent and growth < enough:
        if exponent & 1:
            growth = min(growth * factor >> _SCALE_BITS, enough)
        factor = min(factor * factor >> _SCALE_BITS, enough)
        exponent >>= 1
    return min(initial_ms * growth >> _SCALE_BITS, max_ms)
