"""Tracks the delivery health of each alert channel (a destination for notifications).

A channel is FAILING while its last attempt has failed, THROTTLED while its receiver asks it to wait (Retry-After), and
STOPPED once the receiver has rejected it permanently. A throttled or stopped channel delays all of its messages, not
only the message that failed. `commands/alerts.py` calls this module when a delivery attempt is recorded, and when a
channel is put (created or replaced) or deleted.
"""

from raftsched.internal.v1.alerting_pb2 import RecordDelivery
from raftsched.model import alerts
from raftsched.state.context import ApplyContext
from raftsched.state.rules.alerts import lifecycle
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2
from raftsched.v1.alert_pb2 import AlertDelivery, ChannelHealth

_BLOCKING_STATES = (alert_pb2.CHANNEL_STATE_THROTTLED, alert_pb2.CHANNEL_STATE_STOPPED)
_MAX_FAILURES = (1 << 32) - 1


def note_attempt(context: ApplyContext, record: RecordDelivery, delivery: AlertDelivery) -> None:
    """Updates the channel's health from the delivery's latest attempt.

    A stopped channel stays stopped until a delivery succeeds. An attempt that used an older configuration of the
    channel does not change the health.
    """
    if record.channel_state == alert_pb2.CHANNEL_STATE_UNTRIED:
        return
    before, attempt = _load(context, record.channel), delivery.attempts[-1]
    plain = alert_pb2.CHANNEL_STATE_FAILING if attempt.error else alert_pb2.CHANNEL_STATE_WORKING
    health = ChannelHealth(state=record.channel_state or plain, attempt_time=attempt.time, error=attempt.error)
    if record.channel_digest not in (b"", alert_rows.channel_digest(context.alerts.channels[record.channel])):
        if health.state == alert_pb2.CHANNEL_STATE_STOPPED:
            _send_again(context, record.channel, delivery.number)
        return
    if not attempt.error:
        _send_again(context, record.channel, before.refused_number)
    else:
        health.failures = min(before.failures + 1, _MAX_FAILURES)
        health.since_time.CopyFrom(before.since_time if before.failures else attempt.time)
        if before.state == alert_pb2.CHANNEL_STATE_STOPPED:
            health.state, health.refused_number = before.state, before.refused_number
        elif health.state == alert_pb2.CHANNEL_STATE_STOPPED:
            health.refused_number = delivery.number
        elif record.channel_wait_ms:
            health.retry_time.CopyFrom(alerts.to_timestamp(context.now_ms + record.channel_wait_ms))
    _save(context, record.channel, health)


def note_put(context: ApplyContext, name: str, *, has_changed: bool) -> None:
    """Resets the health of a channel that was put, if its configuration changed or it was throttled or stopped.

    A FAILING channel that is put without changes stays FAILING.
    """
    before = _load(context, name)
    if has_changed or before.state in _BLOCKING_STATES:
        _send_again(context, name, before.refused_number)
        _save(context, name, ChannelHealth(state=alert_pb2.CHANNEL_STATE_UNTRIED))


def forget(context: ApplyContext, name: str) -> None:
    context.writer.delete(context.tables.alerts, alert_rows.health(name))


def _send_again(context: ApplyContext, name: str, number: int) -> None:
    """Makes the delivery with this number pending again, unless it is a test message or no longer stored."""
    if value := context.writer.get(context.tables.alerts, alert_rows.delivery(name, number)):
        delivery = AlertDelivery.FromString(value)
        if delivery.type != alerts.TEST:
            delivery.state = alert_pb2.DELIVERY_STATE_PENDING
            lifecycle.save_delivery(context, delivery)


def _load(context: ApplyContext, name: str) -> ChannelHealth:
    return ChannelHealth.FromString(context.writer.get(context.tables.alerts, alert_rows.health(name)) or b"")


def _save(context: ApplyContext, name: str, health: ChannelHealth) -> None:
    context.writer.put(context.tables.alerts, alert_rows.health(name), health.SerializeToString())
    context.alerts.delivery_queue_version += 1
