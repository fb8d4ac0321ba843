"""Reads of alerts, channels and deliveries."""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import TypeVar

from raftsched.model.alert_words import add_words
from raftsched.store.environment import View
from raftsched.store.records import alert_rows
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery

T = TypeVar("T")


def page_of(
    found: Iterator[tuple[bytes, bytes]], decode: Callable[[bytes], T | None], limit: int
) -> tuple[list[T], bytes]:
    """The first rows that `decode` accepts, and the key of the last one if more follow."""
    taken = list(islice(((key, item) for key, value in found if (item := decode(value)) is not None), limit + 1))
    return [item for _, item in taken[:limit]], taken[limit - 1][0] if len(taken) > limit else b""


def get_channel(view: View, name: str) -> AlertChannel | None:
    """A channel with its secret."""
    value = view.get(view.tables.alerts, alert_rows.channel(name))
    return None if value is None else AlertChannel.FromString(value)


def decode_delivery(value: bytes) -> AlertDelivery:
    delivery = AlertDelivery.FromString(value)
    if delivery.HasField("alert"):
        add_words(delivery.alert)
    return delivery


def channels_with_messages(view: View) -> list[str]:
    """The names of the channels that have pending deliveries."""
    names = (key.removeprefix(alert_rows.CHANNELS).decode() for key, _ in alert_rows.walk(view, alert_rows.CHANNELS))
    return [name for name in names if any(alert_rows.walk(view, alert_rows.OUTBOX + alert_rows.deliveries_of(name)))]


def due_deliveries(view: View, channel: str, now_ms: int, limit: int) -> tuple[list[AlertDelivery], int | None]:
    """A channel's oldest messages that are due, and the time of its next retry.

    A message waits for earlier ones about the same subject, so an alert's end never overtakes its beginning.
    """
    due: list[AlertDelivery] = []
    subjects: set[bytes] = set()
    retries_ms = []
    state_ms = view.state().now_ms
    for key, value in alert_rows.walk(view, alert_rows.OUTBOX + alert_rows.deliveries_of(channel)):
        subject, tried_ms, retry_ms = alert_rows.WAITING.unpack(value)
        if subject in subjects:
            continue
        subjects.add(subject)
        # An attempt in the future was timed by a clock that has been set back since.
        if now_ms < retry_ms and tried_ms <= state_ms:
            retries_ms.append(retry_ms)
        elif row := view.get(view.tables.alerts, key.removeprefix(alert_rows.OUTBOX)):
            due.append(decode_delivery(row))
            if len(due) == limit:
                break
    return due, min(retries_ms, default=None)
