"""The values of alerting: alerts, alert rules, notification channels and deliveries."""

import base64
import secrets
from collections.abc import Mapping
from dataclasses import field
from datetime import datetime, timedelta
from enum import StrEnum

from raftsched.client.messages.fields import enum_value, optional_time, span_value, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.client.values import SkipReason
from raftsched.v1 import alert_pb2, execution_pb2


class AlertKind(StrEnum):
    """The condition that an alert reports.

    STARTS_LATE to SKIPPED are conditions of alert rules. QUEUE_STALLED and the later members are built-in alarms about
    the cluster.
    """

    UNSPECIFIED = "UNSPECIFIED"
    STARTS_LATE = "STARTS_LATE"
    NEVER_STARTED = "NEVER_STARTED"
    RUNS_TOO_LONG = "RUNS_TOO_LONG"
    SILENT = "SILENT"
    REPEATED_FAILURES = "REPEATED_FAILURES"
    DEAD_LETTER = "DEAD_LETTER"
    SKIPPED = "SKIPPED"
    QUEUE_STALLED = "QUEUE_STALLED"
    CERTIFICATE_EXPIRING = "CERTIFICATE_EXPIRING"
    DISK_FULL = "DISK_FULL"
    NO_NEW_WORK = "NO_NEW_WORK"
    TOO_MANY_DEAD_LETTERS = "TOO_MANY_DEAD_LETTERS"
    NODE_DOWN = "NODE_DOWN"
    NODE_BEHIND = "NODE_BEHIND"
    CLOCK = "CLOCK"
    NO_QUORUM = "NO_QUORUM"


class AlertEnd(StrEnum):
    """Why an alert was resolved although its condition had not cleared.

    * JOB_SUCCEEDED: the job has succeeded since, but its dead letters remain.
    * JOB_ENDED: the job was cancelled, deleted or replaced.
    * UNWATCHED: the rule was changed or deleted, or the job no longer matches it.
    """

    UNSPECIFIED = "UNSPECIFIED"
    JOB_SUCCEEDED = "JOB_SUCCEEDED"
    JOB_ENDED = "JOB_ENDED"
    UNWATCHED = "UNWATCHED"


class ChannelState(StrEnum):
    """The delivery state of an alert channel.

    * UNTRIED: nothing was sent since the channel was created or replaced.
    * WORKING: the last message was delivered.
    * FAILING: the last attempt failed, and the channel keeps retrying.
    * THROTTLED: the receiver responded with Retry-After, and the channel waits until then.
    * STOPPED: the receiver rejected the channel permanently. Messages wait until a test message is delivered or
      `put_alert_channel` is called again.
    """

    UNSPECIFIED = "UNSPECIFIED"
    UNTRIED = "UNTRIED"
    WORKING = "WORKING"
    FAILING = "FAILING"
    THROTTLED = "THROTTLED"
    STOPPED = "STOPPED"


class DeliveryState(StrEnum):
    """The state of a message. It is PENDING until an attempt succeeds or the last attempt fails."""

    UNSPECIFIED = "UNSPECIFIED"
    PENDING = "PENDING"
    DELIVERED = "DELIVERED"
    FAILED = "FAILED"


@frozen()
class Alert:
    """One violation of an alert rule, or a cluster alarm, whose `rule` is empty.

    It is open until `resolve_time` is set.
    """

    id: int
    kind: AlertKind
    message: str
    next_step: str
    raise_time: datetime
    resolve_time: datetime | None
    namespace: str
    rule: str
    job_id: int | None
    job_name: str
    execution_id: int | None
    queue: str
    handler: str
    node: int | None
    # The time from which the rule's threshold was measured.
    since_time: datetime | None
    skip_reason: SkipReason | None
    failures: int
    error: str
    # Set, with `step_name`, if the job is a step of a workflow. `workflow_name` is empty for an unnamed workflow.
    workflow_id: int | None = None
    workflow_name: str = ""
    step_name: str = ""
    end: AlertEnd | None = None


@frozen()
class AlertRule:
    """An alert rule. `Client.put_alert_rule` explains the fields."""

    namespace: str
    name: str
    kind: AlertKind
    job: int | str | None
    labels: Mapping[str, str]
    queue: str
    handler: str
    threshold: timedelta | None
    failures: int
    skip_reasons: tuple[SkipReason, ...]
    channels: tuple[str, ...]


@frozen()
class ChannelHealth:
    """The outcome of a channel's latest delivery attempts.

    `failures` counts the consecutive failures since `since_time`.
    """

    state: ChannelState
    attempt_time: datetime | None
    error: str
    failures: int
    since_time: datetime | None
    # The channel sends no message before this time.
    retry_time: datetime | None


@frozen()
class AlertChannel:
    """A destination for alerts: a webhook or an e-mail address. `url` shows only the scheme, host and port."""

    name: str
    url: str
    email: str
    cluster_alarms: bool
    # Set only by `Client.alert_channels`, and ignored when channels are compared.
    health: ChannelHealth | None = field(default=None, compare=False)
    # The file on the nodes that holds the webhook's secret; empty if the cluster stores the secret.
    secret_file: str = ""


@frozen()
class DeliveryAttempt:
    """One attempt to send a message. `error` is empty if the receiver accepted it."""

    time: datetime
    node: int
    error: str


@frozen()
class AlertDelivery:
    """One message to one channel, with its last attempts. `type` is "alert.raised", "alert.resolved" or "test"."""

    channel: str
    number: int
    message_id: str
    type: str
    alert: Alert | None
    state: DeliveryState
    create_time: datetime
    attempt_count: int
    attempts: tuple[DeliveryAttempt, ...]
    retry_time: datetime | None


def new_webhook_secret() -> str:
    """Returns a random secret for signing a webhook's messages, in the Standard Webhooks format."""
    return "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()


def skip_reason_value(number: int) -> SkipReason:
    return enum_value(SkipReason, execution_pb2.SkipReason.Name, number, "SKIP_REASON_")


def _kind_value(number: int) -> AlertKind:
    return enum_value(AlertKind, alert_pb2.AlertKind.Name, number, "ALERT_KIND_")


def alert_value(message: alert_pb2.Alert) -> Alert:
    return Alert(
        id=message.id,
        kind=_kind_value(message.kind),
        message=message.message,
        next_step=message.next_step,
        raise_time=time_value(message.raise_time),
        resolve_time=optional_time(message, "resolve_time"),
        namespace=message.namespace,
        rule=message.rule,
        job_id=message.job_id or None,
        job_name=message.job_name,
        execution_id=message.execution_id or None,
        queue=message.queue,
        handler=message.handler,
        node=message.node or None,
        since_time=optional_time(message, "since_time"),
        skip_reason=skip_reason_value(message.skip_reason) if message.skip_reason else None,
        failures=message.failures,
        error=message.error,
        workflow_id=message.workflow_id or None,
        workflow_name=message.workflow_name,
        step_name=message.step_name,
        end=enum_value(AlertEnd, alert_pb2.AlertEnd.Name, message.end, "ALERT_END_") if message.end else None,
    )


def rule_value(message: alert_pb2.AlertRule) -> AlertRule:
    return AlertRule(
        namespace=message.namespace,
        name=message.name,
        kind=_kind_value(message.kind),
        job=message.job_id or message.job_name or None,
        labels=dict(sorted(message.labels.items())),
        queue=message.queue,
        handler=message.handler,
        threshold=span_value(message.threshold) or None,
        failures=message.failures,
        skip_reasons=tuple(map(skip_reason_value, message.skip_reasons)),
        channels=tuple(message.channels),
    )


def channel_value(message: alert_pb2.AlertChannel) -> AlertChannel:
    health = _health_value(message.health) if message.HasField("health") else None
    return AlertChannel(message.name, message.url, message.email, message.cluster_alarms, health, message.secret_file)


def _health_value(message: alert_pb2.ChannelHealth) -> ChannelHealth:
    return ChannelHealth(
        state=enum_value(ChannelState, alert_pb2.ChannelState.Name, message.state, "CHANNEL_STATE_"),
        attempt_time=optional_time(message, "attempt_time"),
        error=message.error,
        failures=message.failures,
        since_time=optional_time(message, "since_time"),
        retry_time=optional_time(message, "retry_time"),
    )


def delivery_value(message: alert_pb2.AlertDelivery) -> AlertDelivery:
    return AlertDelivery(
        channel=message.channel,
        number=message.number,
        message_id=message.message_id,
        type=message.type,
        alert=alert_value(message.alert) if message.HasField("alert") else None,
        state=enum_value(DeliveryState, alert_pb2.DeliveryState.Name, message.state, "DELIVERY_STATE_"),
        create_time=time_value(message.create_time),
        attempt_count=message.attempt_count,
        attempts=tuple(DeliveryAttempt(time_value(one.time), one.node, one.error) for one in message.attempts),
        retry_time=optional_time(message, "retry_time"),
    )
