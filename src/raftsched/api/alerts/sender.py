"""Makes one attempt to send an alert message, as a signed webhook (standardwebhooks.com) or as an e-mail.

The message's *channel* has the webhook URL or the e-mail address. `delivery_loop.py` calls `Sender.send`, and decides
from the returned Outcome whether to retry.
"""

import asyncio
import base64
import hmac
import json
import ssl
import time
from collections.abc import Mapping
from datetime import UTC, datetime
from email.message import EmailMessage
from email.utils import format_datetime
from functools import cached_property
from http import HTTPStatus

import aiohttp

from raftsched.api.alerts.details import NO_DETAILS, Details
from raftsched.api.alerts.mail import SmtpSession
from raftsched.api.alerts.outcome import Outcome, Verdict
from raftsched.api.alerts.signing_keys import signing_key
from raftsched.api.alerts.texts import Texts
from raftsched.api.http.mapping.writing import document_of
from raftsched.common import masking
from raftsched.common.version import VERSION
from raftsched.model import alerts, http_responses
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS
from raftsched.node.alerts.settings import AlertSettings, SmtpSettings
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery

TIMEOUT_S = 15.0
_PROSE_FIELDS = ("message", "next_step")
_LONGEST_RETRY_AFTER_MS = DAY_MS
# The HTTP statuses that delay all messages to the channel, not only the one that failed. The Standard Webhooks
# specification counts the gateway errors as signs of overload too.
_NOT_NOW = (
    *http_responses.RETRYABLE_STATUSES,
    HTTPStatus.BAD_GATEWAY,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.GATEWAY_TIMEOUT,
)


class Sender:
    """Sends alert messages.

    A node's `[alerts]` settings restrict the addresses that channels may use. Each address is checked again before
    sending, because this node's settings may be stricter than those of the node that accepted the channel.
    """

    def __init__(self, settings: AlertSettings, cluster_id: str) -> None:
        self._settings = settings
        self._cluster_id = cluster_id

    async def send(self, channel: AlertChannel, delivery: AlertDelivery, details: Details = NO_DETAILS) -> Outcome:
        masked = AlertDelivery()
        masked.CopyFrom(delivery)
        if masked.alert.error:
            masked.alert.error = details.error
        outcome = await self._attempt(channel, masked, Texts(self._cluster_id, delivery, details))
        # A mail server's reply may quote the login.
        return outcome._replace(error=masking.mask(outcome.error))

    async def _attempt(self, channel: AlertChannel, delivery: AlertDelivery, texts: Texts) -> Outcome:
        try:
            if channel.url:
                return await self._post(channel, delivery, texts)
            smtp = self._settings.server_for(channel.email)
            tls = None if smtp.security == "none" else await asyncio.to_thread(lambda: self._tls)
            return await SmtpSession(smtp, tls).send(self._build_email(smtp, channel.email, delivery, texts))
        except TimeoutError:
            problem = f"no response within {TIMEOUT_S:g} seconds"
        except aiohttp.ClientHttpProxyError as error:
            problem = f"the proxy returned HTTP {error.status}"
        except aiohttp.ClientConnectorError as error:
            target = " to the proxy" if isinstance(error, aiohttp.ClientProxyConnectionError) else ""
            problem = f"cannot connect{target}: {error.__cause__ or type(error).__name__}"
        except aiohttp.ClientError as error:
            problem = f"invalid response: {type(error).__name__}"
        except (InvalidField, OSError, UnicodeError) as error:
            problem = str(error) or type(error).__name__
        return Outcome(Verdict.FAILED, problem)

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        """The TLS client context. Building it takes tens of milliseconds, so read this property on a thread."""
        context = ssl.create_default_context()
        if self._settings.authority is not None:
            # From Python 3.13 on, strict verification is the default. It rejects a CA certificate without the keyUsage
            # extension.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            context.load_verify_locations(self._settings.authority)
        return context

    async def _post(self, channel: AlertChannel, delivery: AlertDelivery, texts: Texts) -> Outcome:
        url = self._settings.allowed_url(channel.url)
        document = {
            "type": delivery.type,
            "timestamp": delivery.create_time.ToJsonString(),
            "cluster_id": self._cluster_id,
            "text": texts.for_chat(),
            "data": document_of(delivery.alert) if delivery.HasField("alert") else {},
        }
        body, sent_s = json.dumps(document).encode(), str(int(time.time()))
        key = signing_key(channel, self._settings)
        signature = hmac.digest(key, f"{delivery.message_id}.{sent_s}.".encode() + body, "sha256")
        headers = {
            "Content-Type": "application/json",
            "User-Agent": f"raftsched/{VERSION}",
            "webhook-id": delivery.message_id,
            "webhook-timestamp": sent_s,
            "webhook-signature": "v1," + base64.b64encode(signature).decode(),
        }
        proxy = self._settings.proxy_for(url)
        uses_tls = "https" in (url.scheme, proxy and proxy.scheme)
        tls = await asyncio.to_thread(lambda: self._tls) if uses_tls else True
        async with (
            asyncio.timeout(TIMEOUT_S),
            aiohttp.ClientSession(
                auto_decompress=False,
                max_line_size=http_responses.HEADER_MAX_BYTES,
                max_field_size=http_responses.HEADER_MAX_BYTES,
                max_headers=http_responses.HEADERS_MAX,
            ) as session,
            session.post(url, data=body, headers=headers, allow_redirects=False, ssl=tls, proxy=proxy) as response,
        ):
            return _outcome_of(response.status, response.headers)

    def _build_email(self, smtp: SmtpSettings, address: str, delivery: AlertDelivery, texts: Texts) -> EmailMessage:
        email = EmailMessage()
        email["From"], email["To"] = smtp.sender, address
        email["Subject"] = texts.subject()
        email["Date"] = format_datetime(delivery.create_time.ToDatetime(UTC))
        email["Message-ID"] = f"<{delivery.message_id}@{smtp.sender.partition('@')[2]}>"
        email["Auto-Submitted"] = "auto-generated"
        paragraphs = [texts.headline, texts.excerpt]
        if delivery.type == alerts.RAISED:
            paragraphs.append(delivery.alert.next_step)
        facts = document_of(delivery.alert).items()
        paragraphs.append("\n".join(f"{name}: {fact}" for name, fact in facts if fact and name not in _PROSE_FIELDS))
        email.set_content("\n\n".join(filter(None, paragraphs)), cte="quoted-printable")
        return email


def _outcome_of(status: int, headers: Mapping[str, str]) -> Outcome:
    if 200 <= status < 300:
        return Outcome()
    if status == HTTPStatus.GONE:
        return Outcome(Verdict.CHANNEL_REFUSED, f"HTTP {status}")
    advice = ": redirects are not followed; give the channel the final URL" if 300 <= status < 400 else ""
    asked_ms = min(http_responses.retry_after_ms(headers, datetime.now(UTC)), _LONGEST_RETRY_AFTER_MS)
    verdict = Verdict.NOT_NOW if asked_ms or status in _NOT_NOW else Verdict.FAILED
    return Outcome(verdict, f"HTTP {status}{advice}", asked_ms)
