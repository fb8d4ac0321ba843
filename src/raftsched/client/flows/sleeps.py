"""Sleeps without a slot (rule J13). A sleep is a wait for a signal that nobody can send, with a timeout."""

import time
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta

from google.protobuf.message import Message

from raftsched.client.errors import InvalidField
from raftsched.client.flows.journal import SLEEP_SIGNAL, WAIT, Identity
from raftsched.client.flows.run import Run
from raftsched.client.messages.fields import as_duration, require
from raftsched.client.transport import stand_in
from raftsched.v1 import child_pb2

# The cluster's limit; see CheckWaitRequest.timeout in child.proto.
YEAR = timedelta(days=365, hours=6)


def now_s() -> float:
    """Returns this machine's Unix time, or that of a test cluster with a simulated clock."""
    return stand_in.current.now_ms() / 1000 if stand_in.current and stand_in.current.now_ms else time.time()


def is_clock_simulated() -> bool:
    return stand_in.current is not None and stand_in.current.now_ms is not None


def length_of(duration: timedelta | float, field: str = "duration") -> timedelta:
    """Returns the length of a sleep, which is zero for a negative duration. Raises InvalidField."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(seconds, int | float) and seconds < 0:
        return timedelta(0)
    if isinstance(seconds, int | float) and seconds > YEAR.total_seconds():
        raise InvalidField("is more than a year away; sleep several times, or send a job for that time", field=field)
    return as_duration(duration, field)


def length_until(end: datetime) -> timedelta:
    """Returns the length of a sleep that ends at this time. Raises InvalidField."""
    require(end, datetime, "time")
    if end.utcoffset() is None:
        raise InvalidField("needs a time zone, such as tzinfo=UTC", field="time")
    return length_of(round(end.timestamp() - now_s(), 3), "time")


def pause_after(failed: Identity) -> Identity:
    """Returns the identity of the sleep that follows this try of a step (J14)."""
    return Identity(WAIT, repeat=failed.repeat, signals=(f"{SLEEP_SIGNAL}/{failed.name}",))


async def check(
    run: Run, call: Identity, length: timedelta, ask: Callable[[Message], Awaitable[child_pb2.CheckWaitResponse]]
) -> None:
    """Sends a sleep to the cluster, and returns if it is over. Raises Suspended."""
    request = child_pb2.CheckWaitRequest(**run.lease, signal=call.signals[0], repeat=call.repeat, strict=run.is_strict)
    request.timeout.FromTimedelta(length)
    response = await ask(request)
    run.recorded(call)
    if response.outcome == child_pb2.WAIT_OUTCOME_SUSPEND:
        step = call.signals[0].partition("/")[2]
        run.suspend(f"sleeps before the next try of the step {step!r}" if step else "sleeps")
