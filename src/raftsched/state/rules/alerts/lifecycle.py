"""Opens and resolves alerts, and queues their notifications.

An alert is either about an *alarm*, a condition of the cluster that needs no rule, or about a *breach* of a user's
alert rule by a job. Opening or resolving an alert writes its row, its event for watching clients, and a *delivery* (a
message to send) for each of its channels. One log entry writes all three, so the change takes effect exactly once.
"""

from raftsched.model import alerts
from raftsched.state.context import ApplyContext
from raftsched.state.memory.alerts import Rule
from raftsched.store import keys, rows
from raftsched.store.jobs.step_names import step_name
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2, event_pb2
from raftsched.v1.alert_pb2 import Alert, AlertDelivery


def raise_alarm(context: ApplyContext, alert: Alert) -> None:
    """Opens an alert for a cluster alarm, unless one of the same kind is already open for the same subject."""
    if alerts.subject_of(alert) not in context.alerts.alarms:
        _open(context, alert)


def raise_breach(
    context: ApplyContext, rule: Rule, job: int, job_row: bytes, facts: Alert, *, most_open: int | None = None
) -> None:
    """Opens an alert for the job, with the details in `facts`, unless the rule already has an open alert for that job.

    The number of alerts that are open or were recently raised is limited (model/alerts.py). At a limit, the rule opens
    one summary alert without a job instead. While that is open and the limit holds, the rule is *muted*: this call does
    nothing. `most_open` is a lower limit for a failure that may be harmless, so that it leaves room for the others.
    """
    is_full = context.alerts.is_full(rule, context.now_ms) or (most_open is not None and len(rule.open) >= most_open)
    if job in rule.open or (is_full and 0 in rule.open):
        return
    alert = Alert()
    if not is_full:
        _count(context, rule)
        alert.CopyFrom(facts)
        name_job(context, alert, job, job_row)
        _, alert.queue, alert.handler = context.catalog.profile(job_row[rows.JOB_PROFILE]).source
    alert.kind, alert.namespace, alert.rule = rule.message.kind, rule.message.namespace, rule.message.name
    _open(context, alert)


def name_job(context: ApplyContext, alert: Alert, job: int, job_row: bytes) -> None:
    """Sets the fields that say which job, and which step of a workflow, the alert is about."""
    alert.job_id, alert.job_name = job, rows.job_name(job_row)
    if names := step_name(context.writer, job):
        alert.workflow_id, alert.workflow_name, alert.step_name = names


def _count(context: ApplyContext, rule: Rule) -> None:
    """Counts an alert against the rule's rate limit for the current window."""
    if not 0 <= context.now_ms - rule.window_ms < alerts.WINDOW_MS:
        rule.window_ms, rule.raised = context.now_ms, 0
    rule.raised += 1
    if rule.raised == alerts.RAISED_PER_WINDOW:
        rule.filled_ms = context.now_ms
    window = alert_rows.WINDOW.pack(rule.window_ms, rule.raised, rule.filled_ms)
    context.writer.put(context.tables.alerts, alert_rows.WINDOWS + rule.key, window)


def _open(context: ApplyContext, alert: Alert) -> None:
    writer, table = context.writer, context.tables.alerts
    alert.id = 1 + int.from_bytes(writer.get(table, alert_rows.RAISED) or b"")
    alert.raise_time.CopyFrom(alerts.to_timestamp(context.now_ms))
    writer.put(table, alert_rows.RAISED, keys.pack_id(alert.id))
    writer.put(table, alert_rows.open_alert(alert.id, is_alarm=not alert.rule), alert.SerializeToString())
    context.alerts.add(alert)
    _notify(context, alert, event_pb2.EVENT_TYPE_ALERT_RAISED, alerts.RAISED)


def set_execution(context: ApplyContext, alert: Alert, execution: int, error: str) -> None:
    """Changes the execution and the error that an open alert refers to. Emits no event."""
    alert.execution_id, alert.error = execution, error[: alerts.ERROR_MAX_LENGTH]
    key = alert_rows.open_alert(alert.id, is_alarm=not alert.rule)
    context.writer.put(context.tables.alerts, key, alert.SerializeToString())


def escalate(context: ApplyContext, alert: Alert, execution: int, error: str) -> None:
    """Like `set_execution`, but notifies again. An alert about something harmless must not hide a real error."""
    set_execution(context, alert, execution, error)
    _notify(context, alert, event_pb2.EVENT_TYPE_ALERT_RAISED, alerts.RAISED)


def resolve(context: ApplyContext, alert: Alert, end: alert_pb2.AlertEnd = alert_pb2.ALERT_END_UNSPECIFIED) -> None:
    """Resolves an open alert: moves it to the bounded history, and notifies its channels."""
    alert.end = end
    writer, table = context.writer, context.tables.alerts
    context.alerts.remove(alert)
    alert.resolve_time.CopyFrom(alerts.to_timestamp(context.now_ms))
    writer.delete(table, alert_rows.open_alert(alert.id, is_alarm=not alert.rule))
    if alert.job_id:
        writer.delete(table, alert_rows.allowance(alert.id))
        writer.delete(table, alert_rows.last_skip(alert.id))
    number = alert_rows.next_number(writer, alert_rows.RESOLVED)
    writer.put(table, alert_rows.RESOLVED + keys.pack_id(number), alert.SerializeToString())
    if number > alerts.RESOLVED_KEPT:
        writer.delete(table, alert_rows.RESOLVED + keys.pack_id(number - alerts.RESOLVED_KEPT))
    _notify(context, alert, event_pb2.EVENT_TYPE_ALERT_RESOLVED, alerts.RESOLVED)


def _notify(context: ApplyContext, alert: Alert, event_type: int, message_type: str) -> None:
    context.feed.alert(event_type, alert)
    if rule := context.alerts.rule_of(alert):
        names = list(rule.message.channels)
    else:
        names = sorted(name for name, channel in context.alerts.channels.items() if channel.cluster_alarms)
    for name in names:
        enqueue_alert(context, name, alert, message_type)


def enqueue_alert(context: ApplyContext, channel: str, alert: Alert, message_type: str) -> None:
    # The message id is a hash of the channel's name and the alert. Alert ids repeat in another cluster or after a
    # restore from a backup, but the alert's timestamps keep the hash unique.
    message_id = alert_rows.message_id(channel, alert.SerializeToString())
    enqueue(context, AlertDelivery(channel=channel, message_id=message_id, type=message_type, alert=alert))


def enqueue(context: ApplyContext, delivery: AlertDelivery) -> None:
    """Appends a message to its channel's delivery queue.

    A channel keeps DELIVERIES_KEPT deliveries. Beyond that the oldest is deleted, even if it is still pending.
    """
    writer, table = context.writer, context.tables.alerts
    delivery.number = alert_rows.next_number(writer, alert_rows.deliveries_of(delivery.channel))
    delivery.state = alert_pb2.DELIVERY_STATE_PENDING
    delivery.create_time.CopyFrom(alerts.to_timestamp(context.now_ms))
    save_delivery(context, delivery)
    if delivery.number > alerts.DELIVERIES_KEPT:
        oldest = alert_rows.delivery(delivery.channel, delivery.number - alerts.DELIVERIES_KEPT)
        writer.delete(table, oldest)
        writer.delete(table, alert_rows.DELIVERY_QUEUE + oldest)


def save_delivery(context: ApplyContext, delivery: AlertDelivery) -> None:
    """Writes a delivery, and lists it in the delivery queue for as long as it is pending."""
    writer, table = context.writer, context.tables.alerts
    key = alert_rows.delivery(delivery.channel, delivery.number)
    writer.put(table, key, delivery.SerializeToString())
    if delivery.state == alert_pb2.DELIVERY_STATE_PENDING:
        subject = alert_rows.subject_digest(delivery.alert)
        tried_ms = context.now_ms if delivery.attempt_count else 0
        waiting = alert_rows.WAITING.pack(subject, tried_ms, alerts.ms_of(delivery.retry_time))
        writer.put(table, alert_rows.DELIVERY_QUEUE + key, waiting)
    else:
        writer.delete(table, alert_rows.DELIVERY_QUEUE + key)
    context.alerts.delivery_queue_version += 1
