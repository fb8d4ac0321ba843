"""Makes one attempt to send a message: as a signed webhook (standardwebhooks.com) or as an e-mail."""

import asyncio
import base64
import hmac
import json
import smtplib
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC
from email.message import EmailMessage
from email.utils import format_datetime
from functools import cached_property
from typing import NamedTuple

import aiohttp

from raftsched.api.alerts.checks import signing_key
from raftsched.api.http.mapping.writing import document_of
from raftsched.model import alerts
from raftsched.model.errors import InvalidField
from raftsched.node.alerts.settings import AlertSettings, SmtpSettings
from raftsched.raft.peer_connection import split_address
from raftsched.v1.alert_pb2 import AlertChannel, AlertDelivery
from raftsched.version import VERSION

TIMEOUT_S = 15.0
_MAIL_THREADS = 4
_IN_WORDS = ("message", "next_step")
_LONGEST_RETRY_AFTER_S = 3_600


class Outcome(NamedTuple):
    """An attempt's result. The error is listed, so it never holds a URL's path or the body of an answer."""

    error: str = ""
    # The least wait that the receiver asked for.
    retry_after_s: int = 0
    is_final: bool = False


class Sender:
    """Checks each address against this node's settings, which may be stricter than those that admitted the channel."""

    def __init__(self, settings: AlertSettings, cluster_id: str) -> None:
        self._settings = settings
        self._cluster_id = cluster_id
        # A slow mail server must not take the threads that serve reads.
        self._mail_threads = ThreadPoolExecutor(_MAIL_THREADS, "raftsched-mail")

    def close(self) -> None:
        self._mail_threads.shutdown(wait=False, cancel_futures=True)

    async def send(self, channel: AlertChannel, delivery: AlertDelivery) -> Outcome:
        try:
            if channel.url:
                return await self._post(channel, delivery)
            smtp = self._settings.server_for(channel.email)
            letter = self._letter(smtp, channel.email, delivery)
            await asyncio.get_running_loop().run_in_executor(self._mail_threads, self._mail, smtp, letter)
        except TimeoutError:
            return Outcome(f"no answer within {TIMEOUT_S:g} seconds")
        except aiohttp.ClientConnectorError as error:
            return Outcome(f"cannot connect: {error.__cause__ or type(error).__name__}")
        except aiohttp.ClientError as error:
            return Outcome(f"no valid answer: {type(error).__name__}")
        except (InvalidField, OSError, UnicodeError) as error:
            return Outcome(str(error) or type(error).__name__)
        return Outcome()

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        """Takes tens of milliseconds the first time, so ask for it on a thread."""
        context = ssl.create_default_context()
        if self._settings.authority is not None:
            context.load_verify_locations(self._settings.authority)
        return context

    def _headline(self, delivery: AlertDelivery) -> str:
        if delivery.type == alerts.TEST:
            return f"[{self._cluster_id}] Test: the channel {delivery.channel} works."
        word = "Alert" if delivery.type == alerts.RAISED else "Resolved"
        return f"[{self._cluster_id}] {word}: {delivery.alert.message}"

    async def _post(self, channel: AlertChannel, delivery: AlertDelivery) -> Outcome:
        url = self._settings.allowed_url(channel.url)
        document = {
            "type": delivery.type,
            "timestamp": delivery.create_time.ToJsonString(),
            "cluster_id": self._cluster_id,
            "text": self._headline(delivery),
            "data": document_of(delivery.alert) if delivery.HasField("alert") else {},
        }
        body, sent_s = json.dumps(document).encode(), str(int(time.time()))
        signature = hmac.digest(
            signing_key(channel.secret), f"{delivery.message_id}.{sent_s}.".encode() + body, "sha256"
        )
        headers = {
            "Content-Type": "application/json",
            "User-Agent": f"raftsched/{VERSION}",
            "webhook-id": delivery.message_id,
            "webhook-timestamp": sent_s,
            "webhook-signature": "v1," + base64.b64encode(signature).decode(),
        }
        tls = await asyncio.to_thread(lambda: self._tls) if url.scheme == "https" else True
        async with (
            asyncio.timeout(TIMEOUT_S),
            aiohttp.ClientSession(auto_decompress=False) as session,
            session.post(url, data=body, headers=headers, allow_redirects=False, ssl=tls) as answer,
        ):
            return _outcome_of(answer.status, answer.headers.get("Retry-After", ""))

    def _letter(self, smtp: SmtpSettings, address: str, delivery: AlertDelivery) -> EmailMessage:
        letter = EmailMessage()
        letter["From"], letter["To"] = smtp.sender, address
        # "=?" would begin an encoded word, through which a job's name could add lines to the header.
        letter["Subject"] = " ".join(self._headline(delivery).split()).replace("=?", "= ?")
        letter["Date"] = format_datetime(delivery.create_time.ToDatetime(UTC))
        letter["Message-ID"] = f"<{delivery.message_id}@{smtp.sender.partition('@')[2]}>"
        letter["Auto-Submitted"] = "auto-generated"
        paragraphs = [self._headline(delivery)]
        if delivery.type == alerts.RAISED:
            paragraphs.append(delivery.alert.next_step)
        facts = document_of(delivery.alert).items()
        paragraphs.append("\n".join(f"{name}: {fact}" for name, fact in facts if fact and name not in _IN_WORDS))
        letter.set_content("\n\n".join(paragraphs), cte="quoted-printable")
        return letter

    def _mail(self, smtp: SmtpSettings, letter: EmailMessage) -> None:
        """Raises OSError, which includes SMTPException."""
        host, port = split_address(smtp.server)
        # Without a name for its greeting, smtplib would look this machine up in the DNS.
        greeting = smtp.sender.partition("@")[2]
        if smtp.security == "tls":
            connection: smtplib.SMTP = smtplib.SMTP_SSL(host, port, greeting, timeout=TIMEOUT_S, context=self._tls)
        else:
            connection = smtplib.SMTP(host, port, greeting, timeout=TIMEOUT_S)
        with closing(connection):
            if smtp.security == "starttls":
                connection.starttls(context=self._tls)
            if smtp.user:
                connection.login(smtp.user, smtp.password)
            connection.send_message(letter)
            # The server has accepted the message, so a failed goodbye must not send it again.
            with suppress(OSError):
                connection.quit()


def _outcome_of(status: int, retry_after: str) -> Outcome:
    if 200 <= status < 300:
        return Outcome()
    if 300 <= status < 400:
        return Outcome(f"HTTP {status}: redirects are not followed; give the channel the final URL")
    asked_s = int(retry_after[:9]) if retry_after.isdecimal() else 0
    return Outcome(f"HTTP {status}", min(asked_s, _LONGEST_RETRY_AFTER_S), is_final=status == 410)
