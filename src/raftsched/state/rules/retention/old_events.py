"""Enforces the optional age limit of the change feed and of the resolved alerts.

Both are logs in order of time, so only their oldest rows are read. An `age_ms` of 0 means no limit.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from raftsched.model import alerts
from raftsched.state.context import ApplyContext
from raftsched.store.records import alert_rows, feed_rows
from raftsched.v1.alert_pb2 import Alert


def has_old(context: ApplyContext, age_ms: int, now_ms: int) -> bool:
    return any(any(_old_keys(context, log(context), age_ms, now_ms)) for log in (_feed, _resolved))


def forget_old(context: ApplyContext, age_ms: int, limit: int) -> int:
    """Deletes up to `limit` expired rows of each log, and returns their number."""
    in_feed, resolved = (
        list(islice(_old_keys(context, log(context), age_ms, context.now_ms), limit)) for log in (_feed, _resolved)
    )
    if in_feed:
        context.feed.drop_oldest(len(in_feed))
    if resolved:
        context.writer.delete_adjacent(context.tables.alerts, resolved)
    return len(in_feed) + len(resolved)


def _old_keys(context: ApplyContext, log: Iterable[tuple[bytes, int]], age_ms: int, now_ms: int) -> Iterator[bytes]:
    for key, time_ms in log if age_ms else ():
        # If a rewind of the clock has left a row in the future, its age counts from the rewind.
        if (context.rewind.to_ms if time_ms > now_ms else time_ms) + age_ms > now_ms:
            return
        yield key


def _feed(context: ApplyContext) -> Iterator[tuple[bytes, int]]:
    for key, row in context.writer.cursor(context.tables.feed).iternext():
        yield key, feed_rows.time_of(row)


def _resolved(context: ApplyContext) -> Iterator[tuple[bytes, int]]:
    for key, row in alert_rows.scan(context.writer, alert_rows.RESOLVED):
        yield key, alerts.ms_of(Alert.FromString(row).resolve_time)
