"""The values of alerting: alerts, alert rules, notification channels and deliveries."""

import base64
import secrets
from collections.abc import Mapping
from dataclasses import field
from datetime import datetime, timedelta

from raftsched.client.enums.alerts import AlertEnd as AlertEnd
from raftsched.client.enums.alerts import AlertKind as AlertKind
from raftsched.client.enums.alerts import ChannelState as ChannelState
from raftsched.client.enums.alerts import DeliveryState as DeliveryState
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import duration_value, enum_value
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.values import SkipReason
from raftsched.v1 import alert_pb2, execution_pb2


@frozen()
class Alert:
    """One violation of an alert rule, or an alarm of the cluster. For an alarm, `rule` is empty.

    The alert is open until `resolve_time` is set.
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
    # For GRANT_EXPIRING: the grant's name.
    grant: str = ""
    # For CIRCUIT_OPEN: what the breaker covers, such as "handler mail.send".
    circuit: str = ""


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


def alert_value(message: alert_pb2.Alert) -> Alert:
    return from_message(Alert, message)


def rule_value(message: alert_pb2.AlertRule) -> AlertRule:
    return from_message(
        AlertRule,
        message,
        job=message.job_id or message.job_name or None,
        labels=dict(sorted(message.labels.items())),
        threshold=duration_value(message.threshold) or None,
    )


def channel_value(message: alert_pb2.AlertChannel) -> AlertChannel:
    return from_message(AlertChannel, message)


def delivery_value(message: alert_pb2.AlertDelivery) -> AlertDelivery:
    return from_message(AlertDelivery, message)
