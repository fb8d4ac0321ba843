"""A channel backs off or stops as a whole. Uses a real webhook receiver and a real mail server on loopback."""

import asyncio
import base64
import ssl
from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope

from raftsched.api.alerts import delivery_loop, mail
from raftsched.api.alerts.outcome import Outcome, Verdict
from raftsched.api.alerts.sender import Sender
from raftsched.client import ChannelHealth, Client
from raftsched.internal.v1 import alerting_pb2
from raftsched.model.errors import InvalidField
from raftsched.node.alerts.settings import AlertSettings, SmtpSettings
from raftsched.state.queries.alerts import due_deliveries
from raftsched.store.records import alert_rows
from raftsched.v1 import alert_pb2
from tests.unit.api.alerts.support import deliver, make_dead_letters
from tests.unit.api.support import LocalCore
from tests.unit.raft.callers import make_certificate
from tests.unit.state.support.machines import wrapped
from tests.waiting import EXPIRING_S, eventually
from tests.webhook_receiver import Receiver, receiving

MESSAGE = alert_pb2.AlertDelivery(channel="ops", message_id="msg_1", type="test")


async def health(client: Client) -> ChannelHealth:
    (channel,) = [one async for one in client.alert_channels(linearizable=True)]
    assert channel.health is not None
    return channel.health


def due(core: LocalCore, after_ms: int = 0) -> list[int]:
    with core.store.read() as view:
        return [one.number for one in due_deliveries(view, "ops", core.now_ms + after_ms, 50).deliveries]


def queue_test(core: LocalCore, channel: str = "ops") -> None:
    core.apply(wrapped(alerting_pb2.TestAlertChannel(name=channel, message_id="msg_test")))
    core.machine.commit()


@pytest.mark.parametrize(
    ("status", "headers", "state", "wait_s"),
    [
        (429, {"Retry-After": "7200"}, "THROTTLED", 7_200),
        (500, {"Retry-After": "Fri, 31 Dec 2100 23:59:59 GMT"}, "THROTTLED", 86_400),
        *((status, {}, "FAILING", 1) for status in (408, 425, 429, 503)),
    ],
)
async def test_a_try_later_response_backs_off_the_whole_channel(
    core: LocalCore, client: Client, receiver: Receiver, status: int, headers: dict[str, str], state: str, wait_s: int
) -> None:
    receiver.statuses, receiver.headers = [status], headers
    make_dead_letters(core, "a", "b")
    await deliver(core, client, 1, receiver.url)
    make_dead_letters(core, "c")
    found = await health(client)
    assert (found.state, found.error, len(receiver.requests)) == (state, f"HTTP {status}", 1)
    assert found.attempt_time is not None
    assert found.retry_time == found.attempt_time + timedelta(seconds=wait_s)
    assert (due(core, wait_s * 1000 - 1), due(core, wait_s * 1000)) == ([], [1, 2, 3])


async def test_a_test_message_obeys_retry_after_too(core: LocalCore, client: Client, receiver: Receiver) -> None:
    receiver.statuses, receiver.headers = [429], {"Retry-After": "30"}
    make_dead_letters(core, "a")
    await deliver(core, client, 1, receiver.url)
    queue_test(core)
    _, test = await deliver(core, client, 2, receiver.url)
    assert test.attempts[0].error.startswith("not sent")
    assert (len(receiver.requests), (await health(client)).state) == (1, "THROTTLED")


@pytest.mark.parametrize("way_back", ["test", "put"])
async def test_a_stopped_channel_loses_nothing(
    core: LocalCore, client: Client, receiver: Receiver, way_back: str
) -> None:
    receiver.statuses = [410, 500]
    make_dead_letters(core, "a", "b")
    await deliver(core, client, 1, receiver.url)
    queue_test(core)
    await deliver(core, client, 2, receiver.url)
    assert ((await health(client)).state, due(core, 10**9)) == ("STOPPED", [])
    if way_back == "test":
        queue_test(core)
    else:
        await client.put_alert_channel("ops", url=receiver.url, secret=receiver.secret)
    first, second, *_ = await deliver(core, client, 4 + (way_back == "test"), receiver.url)
    assert receiver.requests[-2:] == [first.message_id, second.message_id]
    assert (await health(client)).state == "WORKING"


async def test_a_rejection_from_a_previous_address_does_not_stop_the_channel(
    core: LocalCore, client: Client, receiver: Receiver
) -> None:
    make_dead_letters(core, "a")
    (delivery,) = [one async for one in client.alert_deliveries("ops")]
    record = alerting_pb2.RecordDelivery(channel="ops", number=1, message_id=delivery.message_id, attempt=1, error="no")
    record.channel_state = alert_pb2.CHANNEL_STATE_STOPPED
    record.channel_digest = alert_rows.channel_digest(alert_pb2.AlertChannel(url=f"{receiver.url}/former"))
    core.apply(wrapped(record))
    assert ((await health(client)).state, due(core)) == ("UNTRIED", [1])


async def post(receiver: Receiver, url: str, *allowed: str, proxy: str = "") -> Outcome:
    sender = Sender(AlertSettings(allowed, proxy=proxy), "test")
    return await sender.send(alert_pb2.AlertChannel(url=url, secret=receiver.secret), MESSAGE)


async def test_a_response_with_long_and_many_headers_is_accepted(receiver: Receiver) -> None:
    receiver.headers = {"Set-Cookie": "x" * 100_000, **{f"X-{number}": "1" for number in range(300)}}
    assert await post(receiver, receiver.url, receiver.origin) == Outcome()


async def test_a_proxy_carries_only_allowed_webhooks(receiver: Receiver, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("no_proxy", "NO_PROXY", "http_proxy"):
        monkeypatch.delenv(name, raising=False)
    with receiving() as proxy:
        proxy.secret, address = receiver.secret, proxy.origin.replace("//", "//ann:sesame@")
        assert await post(receiver, receiver.url, receiver.origin, proxy=address) == Outcome()
        assert "allow_webhooks" in (await post(receiver, receiver.url, proxy.origin, proxy=address)).error
        secure = receiver.url.replace("http:", "https:")
        assert (await post(receiver, secure, secure, proxy=address)).error == "the proxy returned HTTP 501"
        monkeypatch.setenv("HTTP_PROXY", proxy.origin)
        await post(receiver, receiver.url, receiver.origin)
        login = "Basic " + base64.b64encode(b"ann:sesame").decode()
        assert (proxy.targets, receiver.targets) == ([(receiver.url, login), (receiver.url, None)], [])
        await post(receiver, receiver.url, receiver.origin, proxy="none")
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
        await post(receiver, receiver.url, receiver.origin)
        assert (len(proxy.targets), len(receiver.targets)) == (2, 2)
    with pytest.raises(InvalidField) as refusal:
        AlertSettings(proxy="socks5://ann:sesame@proxy.example.test")
    assert (refusal.value.field, "sesame" in str(refusal.value)) == ("alerts.proxy", False)


class MailServer:
    """An SMTP handler that sends the replies in `replies`, and stalls on e-mail to slow@."""

    def __init__(self) -> None:
        self.replies: dict[str, str] = {}
        self.recipients: list[str] = []
        self.options: dict[str, Any] = {}
        self.address = ""

    async def handle_RCPT(self, _server: SMTP, _session: object, envelope: Envelope, address: str, _: object) -> str:
        envelope.rcpt_tos.append(address)
        return self.replies.get("RCPT", "250 OK")

    async def handle_DATA(self, _server: SMTP, _session: object, envelope: Envelope) -> str:
        self.recipients += envelope.rcpt_tos
        if envelope.rcpt_tos[0].startswith("slow@"):
            await asyncio.Event().wait()
        return self.replies.get("DATA", "250 OK")

    def sender(self, *login: str, ca_file: Path | None = None) -> Sender:
        smtp = SmtpSettings(self.address, "jobs@example.test", "starttls" if login else "none", *login)
        return Sender(AlertSettings((), ("@example.test",), smtp, ca_file), "test")


@pytest.fixture
async def server() -> AsyncIterator[MailServer]:
    server, loop = MailServer(), asyncio.get_running_loop()
    async with await loop.create_server(lambda: SMTP(server, hostname="m", **server.options), "127.0.0.1", 0) as port:
        server.address = f"127.0.0.1:{port.sockets[0].getsockname()[1]}"
        yield server


@pytest.mark.parametrize(
    ("step", "reply", "verdict"),
    [
        ("RCPT", "550 no such user", Verdict.CHANNEL_REFUSED),
        ("RCPT", "450 greylisted", Verdict.NOT_NOW),
        ("RCPT", "552 mailbox full", Verdict.NOT_NOW),
        ("DATA", "451 try later", Verdict.NOT_NOW),
        ("DATA", "554 looks like spam", Verdict.MESSAGE_REFUSED),
    ],
)
async def test_smtp_replies_are_classified(server: MailServer, step: str, reply: str, verdict: Verdict) -> None:
    server.replies[step] = reply
    outcome = await server.sender().send(alert_pb2.AlertChannel(email="ops@example.test"), MESSAGE)
    assert outcome == Outcome(verdict, f"SMTP {reply}")


@pytest.mark.suite("long")
async def test_a_wrong_password_stops_the_channel(server: MailServer, tmp_path: Path) -> None:
    directory, tls = make_certificate(tmp_path / "mail", "IP:127.0.0.1"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "certificate.pem", directory / "key.pem")
    server.options = {"tls_context": tls, "authenticator": lambda *_: AuthResult(success=False, handled=False)}
    sender = server.sender("ann", "wrong", ca_file=directory / "certificate.pem")
    outcome = await sender.send(alert_pb2.AlertChannel(email="ops@example.test"), MESSAGE)
    assert (outcome.verdict, outcome.error[:8]) == (Verdict.CHANNEL_REFUSED, "SMTP 535")


@pytest.mark.parametrize("content", ["", "s\N{EURO SIGN}same"])
def test_an_invalid_password_file_is_a_temporary_failure(content: str) -> None:
    smtp = SmtpSettings(
        "mail.example.test:587", "jobs@example.test", "tls", "ann", "old", read_password=lambda: content
    )
    with pytest.raises(OSError, match=r"password_file must hold a password in ASCII$"):
        smtp.current_password()


async def test_the_reply_to_smtp_data_has_a_separate_timeout(
    server: MailServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert (mail.REPLY_S, mail.DATA_REPLY_S) >= (300, 600), "RFC 5321, 4.5.3.2"
    monkeypatch.setattr(mail, "DATA_REPLY_S", EXPIRING_S)
    outcome = await server.sender().send(alert_pb2.AlertChannel(email="slow@example.test"), MESSAGE)
    assert (outcome.verdict, "timed out" in outcome.error) == (Verdict.FAILED, True)


async def test_a_slow_mail_server_blocks_neither_other_channels_nor_a_new_address(
    core: LocalCore, server: MailServer
) -> None:
    def put(name: str, user: str) -> None:
        channel = alert_pb2.AlertChannel(name=name, email=f"{user}@example.test")
        core.apply(wrapped(alerting_pb2.PutAlertChannel(channel=channel)))
        queue_test(core, name)

    for number in range(6):
        put(f"slow{number}", "slow")
    runner = delivery_loop.DeliveryLoop(
        core, server.sender(), node_id=1, leads=lambda: True, wall_ms=lambda: core.now_ms
    )
    task = asyncio.create_task(runner.run())
    try:
        await eventually(lambda: len(server.recipients) == 6, "all slow e-mails are in flight")
        put("other", "ann")
        put("slow0", "bob")
        runner.wake()
        await eventually(lambda: {"ann@example.test", "bob@example.test"} <= {*server.recipients}, "both arrive")
    finally:
        task.cancel()
        await asyncio.wait([task])
