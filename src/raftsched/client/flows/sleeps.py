"""Sleeps without a slot (rule J13). A sleep is a wait for a signal that nobody can send, with a timeout."""

import time
from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from functools import partial

from google.protobuf.message import Message

from raftsched.client.attempt.dedup import Calls
from raftsched.client.errors import InvalidField
from raftsched.client.flows import timeouts
from raftsched.client.flows.journal import SLEEP_SIGNAL, WAIT, Identity
from raftsched.client.flows.run import Run, check_name
from raftsched.client.messages.fields import as_duration, require, set_duration
from raftsched.client.transport import stand_in
from raftsched.v1 import child_pb2

# The cluster's limit; see CheckWaitRequest.timeout in child.proto.
YEAR = timedelta(days=365, hours=6)

_Ask = Callable[[Message], Awaitable[child_pb2.CheckWaitResponse]]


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
    return length_of(end.timestamp() - now_s(), "time")


def pause_after(failed: Identity) -> Identity:
    """Returns the identity of the sleep that follows this try of a step (J14)."""
    return Identity(WAIT, repeat=failed.repeat, signals=(f"{SLEEP_SIGNAL}/{failed.name}",))


class Sleeps:
    """The handler's own sleeps in one run."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._repeat = 0
        # The entry of the previous sleep, if that is unnamed, and had another duration in an earlier run.
        self._changed: child_pb2.JournalEntry | None = None

    async def sleep(self, calls: Calls, length: timedelta, name: str, *, is_until: bool) -> None:
        run, sleep = self._run, child_pb2.Sleep()
        if name != "":
            check_name(name)
            sleep.name = name
        if not is_until:
            set_duration(sleep.duration, length, "duration")
        await run.admit(calls)
        await run.order.catch_up(calls)
        with run.operation("wait"):
            call = Identity(WAIT, repeat=self._repeat, signals=(SLEEP_SIGNAL,))
            self._compare(call, sleep)
            if await run.look_up(calls, call) is None:
                ask = partial(run.ask, calls)
                if not await _is_over(run, call, length, ask, sleep):
                    await timeouts.refuse_suspension(run, calls, call)
                    run.suspend("sleeps")
            self._repeat += 1

    def _compare(self, call: Identity, sleep: child_pb2.Sleep) -> None:
        """Ends the run if the entry that this sleep would take is another sleep's."""
        entry, changed, self._changed = self._run.journal.find(call), self._changed, None
        if entry is not None and not entry.HasField("sleep"):
            return
        if changed is not None and sleep == changed.sleep and (entry is None or entry.sleep != sleep):
            text = (
                f"This run has a new sleep before {_described(sleep)}, which is entry {changed.position} of its"
                " journal. Add a sleep with patched(), and give a name to one whose duration varies."
            )
            self._run.mismatch(changed, call, text)
        if entry is None or entry.sleep == sleep:
            return
        if entry.sleep.name != sleep.name or entry.sleep.HasField("duration") != sleep.HasField("duration"):
            text = (
                f"This run has come to {_described(sleep)}, but entry {entry.position} of its journal is"
                f" {_described(entry.sleep)}. Read changing values in a step, and change code with patched()."
            )
            self._run.mismatch(entry, call, text)
        if not sleep.name and entry.sleep.duration.ToMilliseconds():
            self._changed = entry


def _described(sleep: child_pb2.Sleep) -> str:
    end = f"of {sleep.duration.ToTimedelta()}" if sleep.HasField("duration") else "until a time"
    return f"the sleep {sleep.name!r} {end}" if sleep.name else f"an unnamed sleep {end}"


async def check(run: Run, call: Identity, length: timedelta, ask: _Ask) -> None:
    """Sends the pause of a step to the cluster, and returns if it is over. Raises Suspended."""
    if not await _is_over(run, call, length, ask, None):
        run.suspend(f"sleeps before the next try of the step {call.signals[0].partition('/')[2]!r}")


async def _is_over(run: Run, call: Identity, length: timedelta, ask: _Ask, sleep: child_pb2.Sleep | None) -> bool:
    request = child_pb2.CheckWaitRequest(
        **run.lease, signal=call.signals[0], repeat=call.repeat, strict=True, sleep=sleep
    )
    set_duration(request.timeout, length, "timeout")
    response = await ask(request)
    run.recorded(call)
    return response.outcome != child_pb2.WAIT_OUTCOME_SUSPEND
