"""AlertService: lists alerts and their deliveries, and manages alert rules and channels.

A rule says when the state machine raises an alert. A channel is a webhook URL or e-mail address that the alert is sent
to. `delivery_loop.py` does the sending.
"""

import secrets
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, TypeVar

from raftsched.api.alerts.checks import check_channel, checked_rule, without_secrets
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.core_gate import CoreGate
from raftsched.api.search.paging import Listing, Paging, decode_text_token, encode_text_token, page_size
from raftsched.inputs import validate
from raftsched.internal.v1 import alerting_pb2
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model import alerts
from raftsched.model.alert_words import add_text
from raftsched.model.errors import ChannelNotFound
from raftsched.node.alerts.settings import AlertSettings
from raftsched.state.queries.alerts import channel_health, decode_delivery, get_channel, page_of
from raftsched.state.queries.jobs import DEFAULT_NAME
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2, alert_pb2_grpc
from raftsched.v1.alert_pb2 import Alert, AlertChannel, AlertRule

T = TypeVar("T")
Rows = Iterator[tuple[bytes, bytes]]


class AlertService(alert_pb2_grpc.AlertServiceServicer):
    """The gRPC servicer for alerts. `settings` limits the addresses that channels may use."""

    def __init__(self, gate: CoreGate, settings: AlertSettings) -> None:
        self._gate = gate
        self._settings = settings

    async def ListAlerts(
        self, request: alert_pb2.ListAlertsRequest, context: RpcContext
    ) -> alert_pb2.ListAlertsResponse:
        validate.check_namespace(request.namespace or DEFAULT_NAME)
        scope = repr((request.resolved, request.namespace, request.job_id, request.job_name)).encode()
        paging = Paging(request, Listing.ALERTS, scope)

        def scan(view: View) -> Rows:
            if request.resolved:
                return alert_rows.scan_back(view, alert_rows.RESOLVED, paging.position or keys.MAX_ID)
            return alert_rows.scan(view, alert_rows.OPEN, keys.pack_id(paging.position or 0))

        def decode(_view: View, value: bytes) -> Alert | None:
            alert = Alert.FromString(value)
            return add_text(alert) if _matches(request, alert) else None

        found, last, index = await self._page(request, context, scan, decode)
        if not request.resolved and not request.page_token and (known := await self._gate.core.status()).is_cut_off:
            alarm = Alert(
                kind=alert_pb2.ALERT_KIND_NO_QUORUM, node=known.node_id, raise_time=alerts.to_timestamp(known.now_ms)
            )
            alarm.message = f"Node {known.node_id} cannot reach a majority of the nodes."
            if _matches(request, alarm):
                found.insert(0, add_text(alarm))
        token = paging.token(alert_rows.number_of(last) if last else None)
        return alert_pb2.ListAlertsResponse(alerts=found, next_page_token=token, index=index)

    async def PutAlertRule(
        self, request: alert_pb2.PutAlertRuleRequest, context: RpcContext
    ) -> alert_pb2.PutAlertRuleResponse:
        rule = checked_rule(request.rule)
        put = alerting_pb2.PutAlertRule(rule=rule.SerializeToString(deterministic=True))
        command = Command(put_alert_rule=put, once=once(request, "alert rule", rule.namespace, rule.name))
        return alert_pb2.PutAlertRuleResponse(rule=rule, index=await self._change(command, context))

    async def ListAlertRules(
        self, request: alert_pb2.ListAlertRulesRequest, context: RpcContext
    ) -> alert_pb2.ListAlertRulesResponse:
        validate.check_namespace(request.namespace or DEFAULT_NAME)
        prefix = alert_rows.rule(request.namespace, "") if request.namespace else alert_rows.RULES
        found, token, index = await self._page_by_name(
            request, context, prefix, lambda _view, value: AlertRule.FromString(value)
        )
        return alert_pb2.ListAlertRulesResponse(rules=found, next_page_token=token, index=index)

    async def DeleteAlertRule(
        self, request: alert_pb2.DeleteAlertRuleRequest, context: RpcContext
    ) -> alert_pb2.DeleteAlertRuleResponse:
        delete = alerting_pb2.DeleteAlertRule(namespace=request.namespace or DEFAULT_NAME, name=request.name)
        validate.check_namespace(delete.namespace)
        alerts.check_name(delete.name, "name")
        command = Command(delete_alert_rule=delete, once=once(request, "alert rule", delete.namespace, delete.name))
        return alert_pb2.DeleteAlertRuleResponse(index=await self._change(command, context))

    async def PutAlertChannel(
        self, request: alert_pb2.PutAlertChannelRequest, context: RpcContext
    ) -> alert_pb2.PutAlertChannelResponse:
        check_channel(request.channel, self._settings)
        put = alerting_pb2.PutAlertChannel(channel=request.channel)
        put.channel.ClearField("health")
        command = Command(put_alert_channel=put, once=once(request, "alert channel", request.channel.name))
        index = await self._change(command, context)
        return alert_pb2.PutAlertChannelResponse(channel=without_secrets(request.channel), index=index)

    async def ListAlertChannels(
        self, request: alert_pb2.ListAlertChannelsRequest, context: RpcContext
    ) -> alert_pb2.ListAlertChannelsResponse:
        found, token, index = await self._page_by_name(request, context, alert_rows.CHANNELS, _listed_channel)
        return alert_pb2.ListAlertChannelsResponse(channels=found, next_page_token=token, index=index)

    async def DeleteAlertChannel(
        self, request: alert_pb2.DeleteAlertChannelRequest, context: RpcContext
    ) -> alert_pb2.DeleteAlertChannelResponse:
        alerts.check_name(request.name, "name")
        delete = alerting_pb2.DeleteAlertChannel(name=request.name)
        command = Command(delete_alert_channel=delete, once=once(request, "alert channel", request.name))
        return alert_pb2.DeleteAlertChannelResponse(index=await self._change(command, context))

    async def TestAlertChannel(
        self, request: alert_pb2.TestAlertChannelRequest, context: RpcContext
    ) -> alert_pb2.TestAlertChannelResponse:
        alerts.check_name(request.name, "name")
        # The message id is derived from the request id, so that a retry returns the same id.
        message_id = alert_rows.message_id(request.name, request.request_id.encode() or secrets.token_bytes())
        test = alerting_pb2.TestAlertChannel(name=request.name, message_id=message_id)
        command = Command(test_alert_channel=test, once=once(request, "alert channel", request.name))
        return alert_pb2.TestAlertChannelResponse(message_id=message_id, index=await self._change(command, context))

    async def ListAlertDeliveries(
        self, request: alert_pb2.ListAlertDeliveriesRequest, context: RpcContext
    ) -> alert_pb2.ListAlertDeliveriesResponse:
        alerts.check_name(request.channel, "channel")
        prefix = alert_rows.deliveries_of(request.channel)
        paging = Paging(request, Listing.ALERTS, prefix)

        def scan(view: View) -> Rows:
            if get_channel(view, request.channel) is None:
                raise ChannelNotFound(f"There is no alert channel named {request.channel!r}.", field="channel")
            return alert_rows.scan_back(view, prefix, paging.position or keys.MAX_ID)

        found, last, index = await self._page(request, context, scan, lambda _view, value: decode_delivery(value))
        token = paging.token(alert_rows.number_of(last) if last else None)
        return alert_pb2.ListAlertDeliveriesResponse(deliveries=found, next_page_token=token, index=index)

    async def _change(self, command: Command, context: RpcContext) -> int:
        """Submits a command, and returns the log index for the response."""
        await self._gate.submit(command, context)
        return self._gate.response_index

    async def _page(
        self, request: Any, context: RpcContext, scan: Callable[[View], Rows], decode: Callable[[View, bytes], T | None]
    ) -> tuple[list[T], bytes, int]:
        """Reads one page of rows. `decode` returns None for a row to skip.

        Returns the items, the key of the last item (empty on the last page), and the log index of the state.
        """
        limit = page_size(request.page_size)

        def read(view: View) -> tuple[list[T], bytes, int]:
            return *page_of(scan(view), partial(decode, view), limit), view.state().applied_index

        return await self._gate.read(read, request.read, context)

    async def _page_by_name(
        self, request: Any, context: RpcContext, prefix: bytes, decode: Callable[[View, bytes], T]
    ) -> tuple[list[T], str, int]:
        """Reads one page of the rows under `prefix`, in name order.

        Returns the items, next page token and log index.
        """
        after = decode_text_token(request.page_token, Listing.ALERTS, prefix).encode()
        found, last, index = await self._page(
            request, context, lambda view: alert_rows.scan(view, prefix, after), decode
        )
        return found, encode_text_token(Listing.ALERTS, prefix, last[len(prefix) :].decode()) if last else "", index


def _listed_channel(view: View, value: bytes) -> AlertChannel:
    channel = without_secrets(AlertChannel.FromString(value))
    channel.health.CopyFrom(channel_health(view, channel.name))
    return channel


def _matches(request: alert_pb2.ListAlertsRequest, alert: Alert) -> bool:
    return (
        (not (alert.rule or alert.job_id) or request.namespace in ("", alert.namespace))
        and request.job_id in (0, alert.job_id)
        and request.job_name in ("", alert.job_name)
    )
