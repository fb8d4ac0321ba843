"""Waits for the keys of any number of tasks to change, with long polls."""

import contextlib
import logging
import math
import time
from collections.abc import Callable, Iterator
from itertools import islice

from celery import exceptions

from raftsched.celery.results.store import BackendUnavailable, Store
from raftsched.client.transport.blocking import now_s

logger = logging.getLogger(__name__)

# One long poll covers the first keys. The others are read at each tick.
POLLED_KEYS = 1_000
# The time between two calls of `on_interval`, as on Redis. It is longer for a very large group.
_TICK_S = 1.0
_TICK_PER_KEY_S = 0.000_2
# The pause before a poll, for each of its keys. It lets the results of a large group share responses.
_PAUSE_PER_KEY_S = 0.000_05
_LONGEST_WAIT_S = 10.0
# A read gets this long even if the timeout is nearer, so that `timeout=0` finds the results that are ready.
_SHORTEST_READ_S = 2.0
_RETRY_PAUSE_S = 0.25


def changes(
    store: Store, versions: dict[str, int], timeout_s: float | None, on_tick: Callable[[], object] | None
) -> Iterator[tuple[str, bytes]]:
    """Yields each key with each new value, until the caller has removed all keys from `versions`.

    It waits through an outage, and raises Celery's TimeoutError only after a last read of all keys.
    """
    deadline_s = math.inf if timeout_s is None else now_s() + timeout_s
    tick_s, is_first, has_warned = now_s() + _TICK_S, True, False
    while versions:
        began_s, outage = now_s(), None
        is_last, is_tick = began_s >= deadline_s, began_s >= tick_s
        if is_first or is_last or (is_tick and len(versions) > POLLED_KEYS):
            asked, until_s = dict(versions), began_s
        else:
            asked = dict(islice(versions.items(), POLLED_KEYS))
            needs_tick = on_tick is not None or len(asked) < len(versions)
            until_s = min(deadline_s, tick_s if needs_tick else began_s + _LONGEST_WAIT_S)
        try:
            changed = store.changes(asked, max(until_s - began_s, 0.0), max(deadline_s - began_s, _SHORTEST_READ_S))
            for key, one in changed.items():
                value = store.unpack(one.value)
                versions[key] = one.version
                if value is not None:
                    yield key, value
        except BackendUnavailable as error:
            outage = error
            if not has_warned:
                logger.warning("the wait for results goes on during an outage: %s", error)
                has_warned = True
        if not versions:
            return
        if is_last or (outage is not None and now_s() >= deadline_s):
            raise exceptions.TimeoutError("The operation timed out.") from outage
        if is_tick or (len(versions) <= POLLED_KEYS and now_s() >= tick_s):
            if on_tick is not None:
                with contextlib.suppress(BackendUnavailable):
                    on_tick()
            tick_s = now_s() + max(_TICK_S, _TICK_PER_KEY_S * len(versions))
        is_first = False
        pause_s = _RETRY_PAUSE_S if outage else _PAUSE_PER_KEY_S * min(len(versions), POLLED_KEYS)
        time.sleep(max(min(pause_s, deadline_s - now_s()), 0.0))
