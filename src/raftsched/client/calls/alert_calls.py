"""Client methods for alerts, alert rules and notification channels."""

from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import timedelta

from google.protobuf.message import Message

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import DeadlineExceeded
from raftsched.client.messages.fields import as_duration, assign, build, extend, member_name, set_duration, set_labels
from raftsched.client.transport import blocking
from raftsched.client.types.alerts import (
    Alert,
    AlertChannel,
    AlertDelivery,
    AlertKind,
    AlertRule,
    alert_value,
    channel_value,
    delivery_value,
    rule_value,
)
from raftsched.client.types.values import SkipReason
from raftsched.v1 import alert_pb2

_POLL_INTERVAL_S = 0.25
# A node waits this long for the webhook or mail server to respond to one delivery attempt.
_ATTEMPT_S = 15.0


class AlertCalls(ClientPart):
    """The alerting methods of Client."""

    def alerts(
        self,
        *,
        resolved: bool = False,
        job: int | str | None = None,
        namespace: str | None = None,
        page_size: int = 0,
        linearizable: bool = False,
    ) -> AsyncIterator[Alert]:
        """Lists the open alerts, cluster alarms first.

        With `resolved`, it lists the resolved alerts instead, newest first. `job` is an id or a name. `namespace`
        defaults to the client's namespace, and "" means all namespaces.
        """
        namespace = self.namespace if namespace is None else namespace
        request = build(alert_pb2.ListAlertsRequest, resolved=resolved, namespace=namespace, page_size=page_size)
        _set_job(request, job)
        pages = self._pages(lambda stubs: stubs.alerts.ListAlerts, request, linearizable)
        return self._items(pages, lambda page: map(alert_value, page.alerts))

    async def put_alert_rule(
        self,
        name: str,
        kind: AlertKind,
        *,
        job: int | str | None = None,
        labels: Mapping[str, str] | None = None,
        queue: str = "",
        handler: str = "",
        threshold: float | timedelta | None = None,
        failures: int = 0,
        skip_reasons: Sequence[SkipReason] = (),
        channels: Sequence[str] = (),
        namespace: str = "",
        request_id: str | None = None,
    ) -> AlertRule:
        """Creates or replaces an alert rule. Safe to repeat. Raises ChannelNotFound.

        `job`, `labels`, `queue` and `handler` select the jobs to watch. By default the rule watches the whole
        namespace.

        The checks of a rule are bounded:

        * The scan after an election or a change of the rule misses a stuck run behind 16 finished runs in a row.
        * For a workflow's step, at most 64 direct or indirect upstreams are checked for a late start.
        * When an alert's dead letter is replayed or discarded, the search for another one ends after 2,000 runs or 16
          successes. The alert is then resolved.

        A summary alert is resolved once the rule's earlier alerts are, the rule has stayed within its limits for two
        minutes, and every dead letter that breaches it has an alert of its own.

        Args:
            job: A job's id or name.
            threshold: For STARTS_LATE, NEVER_STARTED, RUNS_TOO_LONG and SILENT: the time after which the alert is
                raised, as a timedelta or in seconds.
            failures: For REPEATED_FAILURES: the number of consecutive failed attempts. Default: 3.
            skip_reasons: For SKIPPED: the reasons that raise an alert. Default: OVERLAP, CATCH_UP, START_DEADLINE and
                UPSTREAM.
            channels: The names of the channels that receive the rule's alerts.
        """
        rule = build(
            alert_pb2.AlertRule,
            namespace=namespace or self.namespace,
            name=name,
            kind="ALERT_KIND_" + member_name(AlertKind, kind, "kind"),
            queue=queue,
            handler=handler,
            failures=failures,
        )
        _set_job(rule, job)
        set_labels(rule, labels or {})
        if threshold is not None:
            set_duration(rule.threshold, as_duration(threshold, "threshold"), "threshold")
        reasons = ["SKIP_REASON_" + member_name(SkipReason, one, "skip_reasons") for one in skip_reasons]
        extend(rule, "skip_reasons", reasons)
        extend(rule, "channels", [channels] if isinstance(channels, str) else channels)
        request = build(alert_pb2.PutAlertRuleRequest, rule=rule, request_id=self._request_id(request_id))
        return rule_value((await self._mutate(lambda stubs: stubs.alerts.PutAlertRule, request)).rule)

    def alert_rules(
        self, *, namespace: str | None = None, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[AlertRule]:
        """Lists the alert rules by name. `namespace` defaults to the client's namespace, and "" means all."""
        namespace = self.namespace if namespace is None else namespace
        request = build(alert_pb2.ListAlertRulesRequest, namespace=namespace, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.alerts.ListAlertRules, request, linearizable)
        return self._items(pages, lambda page: map(rule_value, page.rules))

    async def delete_alert_rule(self, name: str, *, namespace: str = "", request_id: str | None = None) -> None:
        """Deletes an alert rule and resolves its open alerts. Does nothing if the rule does not exist."""
        request = build(
            alert_pb2.DeleteAlertRuleRequest,
            namespace=namespace or self.namespace,
            name=name,
            request_id=self._request_id(request_id),
        )
        await self._mutate(lambda stubs: stubs.alerts.DeleteAlertRule, request)

    async def put_alert_channel(
        self,
        name: str,
        *,
        url: str = "",
        secret: str = "",
        email: str = "",
        cluster_alarms: bool = False,
        secret_file: str = "",
        request_id: str | None = None,
    ) -> AlertChannel:
        """Creates or replaces an alert channel. The nodes' settings must allow its destination. Safe to repeat.

        Replacing a channel makes it send again immediately, even if it was waiting to retry or its receiver had
        rejected it permanently (the state STOPPED).

        Args:
            url: The URL of a webhook.
            secret: The secret that signs the webhook's messages; see `new_webhook_secret`.
            secret_file: The name of a file in the nodes' `secrets_dir`, instead of `secret`. Backups then do not
                contain the secret.
            email: An e-mail address, instead of a webhook.
            cluster_alarms: Whether the channel also receives the cluster's built-in alarms.
        """
        channel = build(
            alert_pb2.AlertChannel,
            name=name,
            url=url,
            secret=secret,
            email=email,
            cluster_alarms=cluster_alarms,
            secret_file=secret_file,
        )
        request = build(alert_pb2.PutAlertChannelRequest, channel=channel, request_id=self._request_id(request_id))
        return channel_value((await self._mutate(lambda stubs: stubs.alerts.PutAlertChannel, request)).channel)

    def alert_channels(self, *, page_size: int = 0, linearizable: bool = False) -> AsyncIterator[AlertChannel]:
        """Lists the alert channels by name, with their health and without their secrets."""
        request = build(alert_pb2.ListAlertChannelsRequest, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.alerts.ListAlertChannels, request, linearizable)
        return self._items(pages, lambda page: map(channel_value, page.channels))

    async def delete_alert_channel(self, name: str, *, request_id: str | None = None) -> None:
        """Deletes a channel, if it exists, and its deliveries. Raises ChannelInUse while an alert rule uses it."""
        request = build(alert_pb2.DeleteAlertChannelRequest, name=name, request_id=self._request_id(request_id))
        await self._mutate(lambda stubs: stubs.alerts.DeleteAlertChannel, request)

    async def test_alert_channel(self, name: str, *, request_id: str | None = None) -> AlertDelivery:
        """Sends a test message, and returns its delivery once that is DELIVERED or FAILED.

        A delivered test restarts a STOPPED channel. Raises ChannelNotFound, and DeadlineExceeded if earlier messages or
        a slow mail server delay the test for too long.
        """
        request = build(alert_pb2.TestAlertChannelRequest, name=name, request_id=self._request_id(request_id))
        queued = await self._mutate(lambda stubs: stubs.alerts.TestAlertChannel, request)
        deadline_s = blocking.now_s() + _ATTEMPT_S + self._timeout_s
        while blocking.now_s() < deadline_s:
            await blocking.sleep(_POLL_INTERVAL_S)
            listing = alert_pb2.ListAlertDeliveriesRequest(channel=name, page_size=1_000, read=self._read(False))
            for found in (await self._call(lambda stubs: stubs.alerts.ListAlertDeliveries, listing)).deliveries:
                if found.message_id == queued.message_id and found.state != alert_pb2.DELIVERY_STATE_PENDING:
                    return delivery_value(found)
        raise DeadlineExceeded(f"the test message {queued.message_id} is still pending; see the channel's deliveries")

    def alert_deliveries(
        self, channel: str, *, page_size: int = 0, linearizable: bool = False
    ) -> AsyncIterator[AlertDelivery]:
        """Lists a channel's messages with their delivery attempts, newest first. Raises ChannelNotFound."""
        request = build(alert_pb2.ListAlertDeliveriesRequest, channel=channel, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.alerts.ListAlertDeliveries, request, linearizable)
        return self._items(pages, lambda page: map(delivery_value, page.deliveries))


def _set_job(message: Message, job: int | str | None) -> None:
    if job is not None:
        assign(message, "job_name" if isinstance(job, str) else "job_id", job, "job")
