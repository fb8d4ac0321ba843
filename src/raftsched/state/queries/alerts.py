"""Reads alert channels and their deliveries, for the API and for the loop that sends notifications.

A channel is a destination for alerts, such as a webhook, and a delivery is one message to one channel. Each channel has
a delivery queue, which lists its pending deliveries.
"""

from collections.abc import Callable, Iterator
from itertools import chain, islice, takewhile
from typing import NamedTuple, TypeVar

from raftsched.model.alert_words import add_text
from raftsched.model.alerts import ms_of
from raftsched.store.environment import View
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2
from raftsched.v1.alert_pb2 import Alert, AlertChannel, AlertDelivery, ChannelHealth

T = TypeVar("T")
_MESSAGES_FOR_HEALTH = 20
_SUBJECT_OF_TESTS = alert_rows.subject_digest(Alert())


def page_of(
    found: Iterator[tuple[bytes, bytes]], decode: Callable[[bytes], T | None], limit: int
) -> tuple[list[T], bytes]:
    """Returns the first `limit` rows that `decode` accepts, and the last one's key if more follow, or else b""."""
    taken = list(islice(((key, item) for key, value in found if (item := decode(value)) is not None), limit + 1))
    return [item for _, item in taken[:limit]], taken[limit - 1][0] if len(taken) > limit else b""


def get_channel(view: View, name: str) -> AlertChannel | None:
    """Returns the named channel, including its secret, or None."""
    value = view.get(view.tables.alerts, alert_rows.channel(name))
    return None if value is None else AlertChannel.FromString(value)


def decode_delivery(value: bytes) -> AlertDelivery:
    delivery = AlertDelivery.FromString(value)
    if delivery.HasField("alert"):
        add_text(delivery.alert)
    return delivery


def channels_with_messages(view: View) -> list[str]:
    """Returns the names of the channels that have pending deliveries."""
    names = (key.removeprefix(alert_rows.CHANNELS).decode() for key, _ in alert_rows.scan(view, alert_rows.CHANNELS))
    return [
        name for name in names if any(alert_rows.scan(view, alert_rows.DELIVERY_QUEUE + alert_rows.deliveries_of(name)))
    ]


def channel_health(view: View, name: str) -> ChannelHealth:
    """Returns whether deliveries to a channel currently succeed.

    Earlier releases stored deliveries without their channel's health. It is then derived from the attempts of the
    newest deliveries and of the oldest pending ones, and the `failures` count is left unset.
    """
    if value := view.get(view.tables.alerts, alert_rows.health(name)):
        return ChannelHealth.FromString(value)
    prefix = alert_rows.deliveries_of(name)
    pending = (
        key.removeprefix(alert_rows.DELIVERY_QUEUE)
        for key, _ in alert_rows.scan(view, alert_rows.DELIVERY_QUEUE + prefix)
    )
    oldest = view.get_many(view.tables.alerts, list(islice(pending, _MESSAGES_FOR_HEALTH)))
    values = dict(chain(oldest, islice(alert_rows.scan_back(view, prefix), _MESSAGES_FOR_HEALTH)))
    attempts = [attempt for key in sorted(values) for attempt in AlertDelivery.FromString(values[key]).attempts]
    attempts.sort(key=lambda attempt: ms_of(attempt.time))
    failed = list(takewhile(lambda attempt: attempt.error, reversed(attempts)))
    if failed:
        state, last = alert_pb2.CHANNEL_STATE_FAILING, failed[0]
        return ChannelHealth(state=state, attempt_time=last.time, error=last.error, since_time=failed[-1].time)
    if attempts:
        return ChannelHealth(state=alert_pb2.CHANNEL_STATE_WORKING, attempt_time=attempts[-1].time)
    return ChannelHealth(state=alert_pb2.CHANNEL_STATE_UNTRIED)


class Due(NamedTuple):
    """A channel's oldest deliveries that are due now, the time of its next retry if any, and its health."""

    deliveries: list[AlertDelivery]
    retry_ms: int | None
    health: ChannelHealth
    # Whether the whole channel is backing off after failures, or is stopped. Only the test messages that a user
    # requests are then due.
    is_suspended: bool


def due_deliveries(view: View, channel: str, now_ms: int, limit: int) -> Due:
    """Returns up to `limit` deliveries that should be attempted now.

    A delivery waits for earlier ones about the same subject, such as one rule and job, so that an alert's "resolved"
    message never overtakes its "raised" message.
    """
    state_ms = view.state().now_ms

    def waits(tried_ms: int, retry_ms: int) -> bool:
        # If the last attempt lies in the future, the clock has been set back since, and its backoff is ignored.
        return now_ms < retry_ms and tried_ms <= state_ms

    health = channel_health(view, channel)
    retries_ms = [ms_of(health.retry_time)] if waits(ms_of(health.attempt_time), ms_of(health.retry_time)) else []
    is_suspended = bool(retries_ms) or health.state == alert_pb2.CHANNEL_STATE_STOPPED
    due: list[AlertDelivery] = []
    subjects: set[bytes] = set()
    for key, value in alert_rows.scan(view, alert_rows.DELIVERY_QUEUE + alert_rows.deliveries_of(channel)):
        subject, tried_ms, retry_ms = alert_rows.WAITING.unpack(value)
        if subject in subjects or (is_suspended and subject != _SUBJECT_OF_TESTS):
            continue
        subjects.add(subject)
        if waits(tried_ms, retry_ms):
            retries_ms.append(retry_ms)
        elif row := view.get(view.tables.alerts, key.removeprefix(alert_rows.DELIVERY_QUEUE)):
            due.append(decode_delivery(row))
            if len(due) == limit:
                break
    return Due(due, min(retries_ms, default=None), health, is_suspended)
