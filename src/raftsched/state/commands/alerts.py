"""Applies the commands about alerting: rules, channels, alert reports and delivery attempts.

Users define rules, which say what to watch, and channels, which say where to send notifications. A delivery is one
notification to one channel. Some conditions, such as a job that runs too long, are evaluated by a node outside the
state machine; ReportAlerts raises and resolves their alerts. An alert about a cluster alarm, such as a full disk, has
no rule. Each function raises its errors before it writes anything.
"""

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import alerting_pb2
from raftsched.model import alerts, limits
from raftsched.model.errors import ChannelInUse, ChannelNotFound, InvalidField, JobNotFound
from raftsched.state.context import ApplyContext
from raftsched.state.memory.alerts import Rule, rules_of_job
from raftsched.state.results import Done
from raftsched.state.rules.alerts import channel_health, lifecycle
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2
from raftsched.v1.alert_pb2 import AlertDelivery, AlertRule


def apply_put_rule(context: ApplyContext, command: alerting_pb2.PutAlertRule) -> Done:
    """Creates or replaces an alert rule. Raises InvalidField, ChannelNotFound or JobNotFound.

    Replacing a rule resolves its open alerts, unless only its channels change.
    """
    try:
        message = AlertRule.FromString(command.rule)
    except DecodeError:
        raise InvalidField("is not a serialized AlertRule message", field="rule") from None
    alerts.check_rule(message)
    index, key = context.alerts, alert_rows.rule(message.namespace, message.name)
    before = index.rules.get(key)
    if before is not None and before.message == message:
        return Done()
    if before is None and len(index.rules) >= alerts.RULES_MAX:
        raise InvalidField(f"there are {alerts.RULES_MAX:,} rules already; watch jobs by label instead", field="rule")
    for name in message.channels:
        _require_channel(context, name, "rule.channels")
    if message.job_id:
        job_row = job_table.get(context.writer, keys.pack_id(message.job_id))
        if not job_row or context.catalog.profile(job_row[rows.JOB_PROFILE]).source.namespace != message.namespace:
            raise JobNotFound(f"The namespace {message.namespace} has no job {message.job_id}.", field="rule.job_id")
    if before is not None and _without_channels(before.message) == _without_channels(message):
        before.message = message
    else:
        if before is not None:
            _remove_rule(context, before)
        index.add_rule(message)
    context.writer.put(context.tables.alerts, key, command.rule)
    return Done()


def _without_channels(message: AlertRule) -> AlertRule:
    bare = AlertRule()
    bare.CopyFrom(message)
    bare.ClearField("channels")
    return bare


def apply_delete_rule(context: ApplyContext, command: alerting_pb2.DeleteAlertRule) -> Done:
    if rule := context.alerts.rules.get(alert_rows.rule(command.namespace, command.name)):
        _remove_rule(context, rule)
    return Done()


def _remove_rule(context: ApplyContext, rule: Rule) -> None:
    for alert in list(rule.open.values()):
        lifecycle.resolve(context, alert, alert_pb2.ALERT_END_UNWATCHED)
    context.alerts.remove_rule(rule)
    context.writer.delete(context.tables.alerts, rule.key)
    context.writer.delete(context.tables.alerts, alert_rows.WINDOWS + rule.key)
    _invalidate_earlier_reports(context)


def apply_put_channel(context: ApplyContext, command: alerting_pb2.PutAlertChannel) -> Done:
    """Creates or replaces a notification channel. Raises InvalidField.

    A channel that newly subscribes to cluster alarms is sent those that are already open.
    """
    channel, channels = command.channel, context.alerts.channels
    alerts.check_name(channel.name, "channel.name")
    before = channels.get(channel.name)
    if before is None and len(channels) >= alerts.CHANNELS_MAX:
        raise InvalidField(f"there are {alerts.CHANNELS_MAX:,} channels already; delete one first", field="channel")
    if before != channel:
        channels[channel.name] = channel
        context.writer.put(context.tables.alerts, alert_rows.channel(channel.name), channel.SerializeToString())
    has_changed = before is None or alert_rows.channel_digest(before) != alert_rows.channel_digest(channel)
    channel_health.note_put(context, channel.name, has_changed=has_changed)
    if channel.cluster_alarms and not (before and before.cluster_alarms):
        for alarm in (*context.alerts.alarms.values(), *context.alerts.warnings.values()):
            lifecycle.enqueue_alert(context, channel.name, alarm, alerts.RAISED)
    return Done()


def apply_delete_channel(context: ApplyContext, command: alerting_pb2.DeleteAlertChannel) -> Done:
    """Deletes a channel with its deliveries, if it exists. Raises ChannelInUse if a rule names it."""
    index, name = context.alerts, command.name
    if name not in index.channels:
        return Done()
    if users := [key for key, rule in index.rules.items() if name in rule.message.channels]:
        user = index.rules[min(users)].message
        raise ChannelInUse(f"The rule {user.name} in {user.namespace} uses the channel; change or delete it first.")
    del index.channels[name]
    channel_health.forget(context, name)
    context.writer.delete(context.tables.alerts, alert_rows.channel(name))
    for prefix in (alert_rows.deliveries_of(name), alert_rows.DELIVERY_QUEUE + alert_rows.deliveries_of(name)):
        if gone := [key for key, _ in alert_rows.scan(context.writer, prefix)]:
            context.writer.delete_adjacent(context.tables.alerts, gone)
    return Done()


def apply_test_channel(context: ApplyContext, command: alerting_pb2.TestAlertChannel) -> Done:
    """Queues a test message for a channel. Raises ChannelNotFound."""
    _require_channel(context, command.name, "name")
    lifecycle.enqueue(context, AlertDelivery(channel=command.name, message_id=command.message_id, type=alerts.TEST))
    return Done()


def _require_channel(context: ApplyContext, name: str, field: str) -> None:
    if name not in context.alerts.channels:
        raise ChannelNotFound(f"There is no alert channel named {name!r}.", field=field)


def apply_report(context: ApplyContext, command: alerting_pb2.ReportAlerts) -> Done:
    """Raises and resolves the alerts in a node's report. Raises InvalidField.

    A report is ignored if, since it was computed, the Raft term has changed, a report has been applied, or a rule has
    been removed or redefined. Such a report could reopen an alert that has been resolved in the meantime.
    """
    for alert in command.raised:
        if len(alert.namespace + alert.handler + alert.queue) > limits.NAMESPACE_MAX_LENGTH + limits.QUEUE_MAX_LENGTH:
            raise InvalidField(
                "an alert's namespace, handler and queue may have at most "
                f"{limits.NAMESPACE_MAX_LENGTH + limits.QUEUE_MAX_LENGTH} characters together",
                field="raised",
            )
    decided_index = int.from_bytes(context.writer.get(context.tables.alerts, alert_rows.DECIDED) or b"")
    if command.seen_index < decided_index or command.seen_term != context.state.applied_term:
        return Done()
    _invalidate_earlier_reports(context)
    for number in command.resolved:
        if number in context.alerts.open:
            lifecycle.resolve(context, context.alerts.open[number])
    for alert in command.raised:
        if not alert.rule:
            lifecycle.raise_alarm(context, alert)
        elif (rule := context.alerts.rule_of(alert)) and (job_row := _watched_job(context, rule, alert.job_id)):
            lifecycle.raise_breach(context, rule, alert.job_id, job_row, alert)
    return Done()


def _watched_job(context: ApplyContext, rule: Rule, job: int) -> bytes | None:
    """Returns the job's row; None if the job was cancelled, deleted or stopped matching the rule since the report."""
    job_row = job_table.get(context.writer, keys.pack_id(job))
    if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED:
        return None
    groups = context.alerts.groups([rule.message.kind], context.catalog.profile(job_row[rows.JOB_PROFILE]).source)
    return job_row if rule in rules_of_job(groups, job, job_row) else None


def _invalidate_earlier_reports(context: ApplyContext) -> None:
    """Makes `apply_report` ignore any report that was computed from the state before this entry."""
    context.writer.put(context.tables.alerts, alert_rows.DECIDED, keys.pack_id(context.index))


def apply_record_delivery(context: ApplyContext, command: alerting_pb2.RecordDelivery) -> Done:
    """Records one attempt to deliver a notification, unless the delivery is not pending or the attempt is recorded."""
    if command.channel not in context.alerts.channels:
        return Done()
    value = context.writer.get(context.tables.alerts, alert_rows.delivery(command.channel, command.number))
    delivery = AlertDelivery.FromString(value or b"")
    expected = (alert_pb2.DELIVERY_STATE_PENDING, command.message_id, command.attempt - 1)
    if (delivery.state, delivery.message_id, delivery.attempt_count) != expected:
        return Done()
    delivery.attempt_count = command.attempt
    error = command.error[: alerts.ERROR_MAX_LENGTH]
    delivery.attempts.add(time=alerts.to_timestamp(context.now_ms), node=command.node, error=error)
    del delivery.attempts[: -alerts.ATTEMPTS_KEPT]
    if error and command.retry_after_ms:
        delivery.retry_time.CopyFrom(alerts.to_timestamp(context.now_ms + command.retry_after_ms))
    else:
        delivery.ClearField("retry_time")
        delivery.state = alert_pb2.DELIVERY_STATE_FAILED if error else alert_pb2.DELIVERY_STATE_DELIVERED
    lifecycle.save_delivery(context, delivery)
    channel_health.note_attempt(context, command, delivery)
    return Done()
