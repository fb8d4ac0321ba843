"""AlertService and the delivery loop, against a real webhook receiver and a real mail server on loopback."""

import asyncio
import email
import email.policy
import ssl
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword

from raftsched.api.alerts import delivery_loop
from raftsched.api.alerts.outcome import Outcome
from raftsched.api.alerts.sender import Sender
from raftsched.client import AlertKind, ChannelNotFound, Client, InvalidField
from raftsched.model import errors
from raftsched.node.alerts.settings import AlertSettings, SmtpSettings
from raftsched.v1 import alert_pb2
from tests.unit.api.alerts.support import deliver, make_dead_letters
from tests.unit.api.support import LocalCore
from tests.unit.raft.callers import make_certificate
from tests.webhook_receiver import Receiver


async def test_a_message_is_retried_with_one_id_and_delays_only_its_own_resolution(
    core: LocalCore, client: Client, receiver: Receiver
) -> None:
    make_dead_letters(core, "a", "b")
    await client.discard([1])
    receiver.statuses = [500]
    first, other, end = await deliver(core, client, 2, receiver.url)
    assert (first.state, other.state, end.attempt_count) == ("PENDING", "DELIVERED", 0)
    assert first.retry_time == first.create_time + timedelta(seconds=1)
    core.now_ms += 1_000
    first, _, _ = await deliver(core, client, 4, receiver.url)
    assert [attempt.error for attempt in first.attempts] == ["HTTP 500", ""]
    assert receiver.requests == [one.message_id for one in (first, other, first, end)]
    raised, resolved = (receiver.accepted[one.message_id] for one in (first, end))
    assert raised["text"] == "[test] Alert: Job a has a dead letter. Worker w-1, queue default.\n```\nboom\n```"
    assert (raised["data"]["job_id"], raised["data"]["error"]) == ("1", "boom")
    assert (resolved["type"], resolved["data"]["id"]) == ("alert.resolved", raised["data"]["id"])


@pytest.mark.parametrize(("status", "attempts"), [(307, 2), (500, 2), (410, 1)])
async def test_a_message_is_dropped_after_its_last_retry_and_redirects_are_not_followed(
    core: LocalCore, client: Client, receiver: Receiver, monkeypatch: pytest.MonkeyPatch, status: int, attempts: int
) -> None:
    monkeypatch.setattr(delivery_loop, "RETRY_DELAYS_S", (1,))
    receiver.default_status = status
    make_dead_letters(core, "a")
    for made in range(1, attempts + 1):
        core.now_ms += 1_000
        (delivery,) = await deliver(core, client, made, receiver.origin)
    assert (delivery.state, len(receiver.requests)) == ("FAILED", attempts)
    assert delivery.attempts[-1].error.startswith(f"HTTP {status}")


async def test_the_sending_node_checks_addresses_against_its_own_settings(
    core: LocalCore, client: Client, receiver: Receiver
) -> None:
    make_dead_letters(core, "a")
    (delivery,) = await deliver(core, client, 1)
    assert "allow_webhooks" in delivery.attempts[0].error
    assert not receiver.requests


async def test_no_response_shows_a_secret(core: LocalCore, client: Client, receiver: Receiver) -> None:
    secret, receiver.default_status = receiver.secret, 500
    make_dead_letters(core, "a")
    records = [one async for one in client.audit()]
    shown = repr(
        [[one async for one in client.alert_channels()], records, await deliver(core, client, 1, receiver.url)]
    )
    assert {record.action for record in records} == {"alert_channel.put", "alert_rule.put"}
    assert receiver.origin in shown
    assert secret not in shown
    assert "token-in-path" not in shown


async def test_lists_are_paged_and_filtered(core: LocalCore, client: Client) -> None:
    await client.put_alert_rule("late", AlertKind.STARTS_LATE, threshold=60, namespace="other")
    assert [rule.name async for rule in client.alert_rules(namespace="", page_size=1)] == ["dead", "late"]
    assert [rule.name async for rule in client.alert_rules()] == ["dead"]
    make_dead_letters(core, "a", "b", "c", "d")
    await client.discard([1, 2])
    assert [one.job_name async for one in client.alerts(page_size=1)] == ["c", "d"]
    assert [one.job_name async for one in client.alerts(resolved=True, page_size=1)] == ["b", "a"]
    assert [one.job_id async for one in client.alerts(job="d")] == [4]
    assert [one.number async for one in client.alert_deliveries("ops", page_size=4)] == [6, 5, 4, 3, 2, 1]
    with pytest.raises(ChannelNotFound):
        await client.test_alert_channel("nobody")
    core.has_quorum = False
    assert [one.kind async for one in client.alerts(namespace="other")] == [AlertKind.NO_QUORUM]


async def test_wrong_rules_and_channels_are_refused_by_field(client: Client, receiver: Receiver) -> None:
    cases: list[tuple[str, dict[str, Any]]] = [
        ("rule.name", {"name": "a b", "kind": "SKIPPED"}),
        ("rule.kind", {"kind": "DISK_FULL"}),
        ("rule.threshold", {"kind": "SILENT"}),
        ("rule.threshold", {"kind": "SILENT", "threshold": 0}),
        ("rule.threshold", {"kind": "SKIPPED", "threshold": 5}),
        ("rule.failures", {"kind": "REPEATED_FAILURES", "failures": 101}),
        ("channel", {}),
        ("channel.secret", {"url": receiver.url}),
        ("channel.secret", {"url": receiver.url, "secret": "whsec_ü"}),
        ("channel.url", {"url": f"{receiver.origin}/other", "secret": receiver.secret}),
        ("channel.email", {"email": "ops@example.test"}),
    ]
    for field, arguments in cases:
        put: Any = client.put_alert_rule if "kind" in arguments else client.put_alert_channel
        with pytest.raises(InvalidField) as refusal:
            await put(**{"name": "n", **arguments})
        assert refusal.value.field == field


def test_only_urls_below_an_allowed_one_pass(receiver: Receiver) -> None:
    origin = receiver.origin
    settings = AlertSettings((f"{origin}/hooks/",))
    for path in ("/hooks", "/hooks/a?b=c"):
        assert str(settings.allowed_url(origin + path)) == origin + path
    paths = ("/", "/hooksx", "/hooks/../x", "/hooks/%2e%2e/x", "/hooks/..%2fx", "/hooks/a\nb")
    others = (receiver.url.replace("http:", "https:"), receiver.url.replace("//", "//ann@"), "http://[", "hooks")
    for url in (*(origin + path for path in paths), *others):
        with pytest.raises(errors.InvalidField):
            settings.allowed_url(url)


class Mailbox:
    def __init__(self) -> None:
        self.envelopes: list[Envelope] = []

    async def handle_DATA(self, _server: SMTP, _session: object, envelope: Envelope) -> str:
        self.envelopes.append(envelope)
        return "250 OK"


def authenticate(*arguments: Any) -> AuthResult:
    return AuthResult(success=arguments[-1] == LoginPassword(b"ann", b"sesame"), handled=False)


@pytest.mark.suite("long")
@pytest.mark.filterwarnings("ignore:Session.login_data is deprecated")
@pytest.mark.parametrize("security", ["none", "starttls", "tls"])
async def test_an_alert_arrives_by_e_mail(tmp_path: Path, security: str) -> None:
    directory, mailbox = make_certificate(tmp_path / "mail", "IP:127.0.0.1"), Mailbox()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "certificate.pem", directory / "key.pem")
    options: dict[str, Any] = {}
    if security == "starttls":
        options = {"tls_context": tls, "require_starttls": True, "auth_required": True, "authenticator": authenticate}
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(mailbox, hostname="mail", **options), "127.0.0.1", 0, ssl=tls if security == "tls" else None
    )
    login = ("ann", "sesame") if options else ("", "")
    smtp = SmtpSettings(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", "jobs@example.test", security, *login)
    alert = alert_pb2.Alert(id=7, message="Job Grüße\nhas a dead letter.", next_step="Replay it.")
    delivery = alert_pb2.AlertDelivery(message_id="msg_1", type="alert.raised", alert=alert)

    async def send(address: str, ca_file: Path | None = directory / "certificate.pem") -> Outcome:
        sender = Sender(AlertSettings((), ("@example.test",), smtp, ca_file), "test")
        return await sender.send(alert_pb2.AlertChannel(email=address), delivery)

    async with server:
        assert "allow_emails" in (await send("ops@other.test")).error
        if security != "none":
            assert "CERTIFICATE_VERIFY_FAILED" in (await send("ops@example.test", None)).error
        assert await send("ops@example.test") == Outcome()
    (envelope,) = mailbox.envelopes
    letter = email.message_from_bytes(envelope.original_content or b"", policy=email.policy.default)
    assert (envelope.mail_from, envelope.rcpt_tos) == ("jobs@example.test", ["ops@example.test"])
    assert letter["Subject"] == "[test] Alert: Job Grüße has a dead letter."
    assert "Replay it." in letter.get_content()
