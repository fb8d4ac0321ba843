"""Validates the alert rules and channels that AlertService receives, and redacts channels for display.

A rule says when an alert is raised. A channel is the webhook URL or e-mail address that alerts are sent to.
"""

from yarl import URL

from raftsched.api.alerts.signing_keys import signing_key
from raftsched.inputs import validate
from raftsched.model import alerts, limits
from raftsched.model.errors import InvalidField
from raftsched.node.alerts.settings import AlertSettings
from raftsched.state.queries.jobs import DEFAULT_NAME
from raftsched.v1 import alert_pb2, execution_pb2
from raftsched.v1.alert_pb2 import AlertChannel, AlertRule


def checked_rule(given: AlertRule) -> AlertRule:
    """Validates an alert rule, and returns a copy with defaults filled in. Raises InvalidField."""
    if len(given.labels) > limits.LABELS_MAX_COUNT:
        raise InvalidField(f"at most {limits.LABELS_MAX_COUNT} labels are allowed", field="rule.labels")
    for key, value in given.labels.items():
        validate.check_label(key, value, "rule.labels")
    validate.check_source(given, "rule")
    if given.job_name:
        validate.check_job_name(given.job_name, "rule.job_name")
    if given.HasField("threshold"):
        low_ms, high_ms = alerts.THRESHOLD_MIN_MS, alerts.THRESHOLD_MAX_MS
        validate.duration_ms(given.threshold, "rule.threshold", low_ms=low_ms, high_ms=high_ms)
    reasons = sorted(set(given.skip_reasons))
    for reason in reasons:
        if not reason or reason not in execution_pb2.SkipReason.values():
            raise InvalidField(f"{reason} is not a SkipReason such as OVERLAP", field="rule.skip_reasons")
    rule = AlertRule()
    rule.CopyFrom(given)
    rule.namespace = given.namespace or DEFAULT_NAME
    rule.channels[:] = sorted(set(given.channels))
    if rule.kind == alert_pb2.ALERT_KIND_SKIPPED:
        rule.skip_reasons[:] = reasons or alerts.UNWANTED_SKIPS
    if rule.kind == alert_pb2.ALERT_KIND_REPEATED_FAILURES:
        rule.failures = given.failures or alerts.FAILURES_DEFAULT
    alerts.check_rule(rule)
    return rule


def check_channel(channel: AlertChannel, settings: AlertSettings) -> None:
    """Raises InvalidField for an invalid channel, including one whose address this node's settings do not allow."""
    alerts.check_name(channel.name, "channel.name")
    if bool(channel.url) == bool(channel.email):
        raise InvalidField("needs either a url or an email", field="channel")
    if channel.url:
        settings.allowed_url(channel.url)
        signing_key(channel, settings)
    elif channel.secret or channel.secret_file:
        field = "channel.secret" if channel.secret else "channel.secret_file"
        raise InvalidField("only webhooks are signed; leave it unset", field=field)
    else:
        settings.server_for(channel.email)


def without_secrets(channel: AlertChannel) -> AlertChannel:
    """Returns a channel as responses and audit records show it: without its secret and without the path of its URL."""
    origin = str(URL(channel.url).origin()) if channel.url else ""
    return AlertChannel(
        name=channel.name,
        url=origin,
        email=channel.email,
        cluster_alarms=channel.cluster_alarms,
        secret_file=channel.secret_file,
    )
