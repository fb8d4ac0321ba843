"""Sends one alert e-mail over SMTP, with the timeouts of RFC 5321, and classifies the server's reply.

`sender.py` builds the e-mail and calls `SmtpSession.send`. A *channel* is one destination of alerts, here an e-mail
address.
"""

import asyncio
import smtplib
import socket
import ssl
import threading
from concurrent.futures import Future
from contextlib import closing, suppress
from email.message import EmailMessage
from typing import Any

from raftsched.api.alerts.outcome import Outcome, Verdict
from raftsched.node.alerts.settings import SmtpSettings
from raftsched.raft.peer_connection import split_address

CONNECT_S = 15.0
# The timeouts of RFC 5321, 4.5.3.2. The wait after the message body is the longest. The server may have accepted the
# message by then, so giving up and retrying could deliver it twice.
REPLY_S = 300.0
DATA_REPLY_S = 600.0
# The limit for a whole SMTP session, in case a server never finishes a reply.
_SESSION_S = 3_600.0
_QUIT_S = 1.0
# Servers use this code for a full mailbox or too many recipients, so it is treated as temporary (RFC 5321, 4.5.3.1.10).
_STORAGE_EXCEEDED = 552


class _Connection(smtplib.SMTP):
    """An SMTP client whose timeout for replies is much longer than its timeout for connecting."""

    reply_s: float | None = None

    def getreply(self) -> tuple[int, bytes]:
        if self.sock is not None:
            self.sock.settimeout(self.reply_s or REPLY_S)
        return super().getreply()

    def data(self, msg: Any) -> tuple[int, bytes]:
        self.reply_s = DATA_REPLY_S
        try:
            return super().data(msg)
        finally:
            self.reply_s = _QUIT_S

    def rset(self) -> tuple[int, bytes]:
        """Skips RSET. The connection is closed after a refusal anyway, so a reset would only delay the outcome."""
        return 250, b""


class _TlsConnection(_Connection, smtplib.SMTP_SSL):
    pass


class SmtpSession:
    """One SMTP connection. It runs on a daemon thread, so a slow server blocks neither other channels nor the node's
    exit.
    """

    def __init__(self, smtp: SmtpSettings, tls: ssl.SSLContext | None) -> None:
        self._smtp = smtp
        self._tls = tls
        self._connection: _Connection | None = None
        self._is_abandoned = False

    async def send(self, email: EmailMessage) -> Outcome:
        """Sends the e-mail on a new thread, and returns the outcome. Closes the connection if the task is cancelled."""
        ended: Future[Outcome] = Future()
        ended.set_running_or_notify_cancel()
        threading.Thread(target=self._run, args=(email, ended), name="raftsched-mail", daemon=True).start()
        try:
            return await asyncio.wait_for(asyncio.wrap_future(ended), _SESSION_S)
        except TimeoutError:
            return Outcome(Verdict.FAILED, "timed out waiting for the mail server")
        finally:
            self._hang_up()

    def _hang_up(self) -> None:
        self._is_abandoned = True
        if self._connection is not None and (sock := self._connection.sock) is not None:
            # The SMTP thread may have closed the socket already.
            with suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)

    def _run(self, email: EmailMessage, ended: Future[Outcome]) -> None:
        try:
            self._send_blocking(email)
        except (OSError, UnicodeError) as error:
            ended.set_result(_outcome_of(error))
        except Exception as error:  # noqa: BLE001 - the waiting task raises it
            ended.set_exception(error)
        else:
            ended.set_result(Outcome())

    def _send_blocking(self, email: EmailMessage) -> None:
        """Connects, logs in and sends the e-mail, blocking. Raises OSError, of which SMTPException is a subclass."""
        smtp = self._smtp
        host, port = split_address(smtp.server)
        # Without an explicit host name for EHLO, smtplib would look up this machine's name in DNS.
        greeting = smtp.sender.partition("@")[2]
        if smtp.security == "tls":
            self._connection = _TlsConnection(host, port, greeting, timeout=CONNECT_S, context=self._tls)
        else:
            self._connection = _Connection(host, port, greeting, timeout=CONNECT_S)
        with closing(self._connection) as connection:
            if self._is_abandoned:
                return
            if smtp.security == "starttls":
                connection.starttls(context=self._tls)
            if smtp.user:
                connection.login(smtp.user, smtp.current_password())
            connection.send_message(email)
            # The server has accepted the message, so a failed QUIT must not cause a retry.
            with suppress(OSError):
                connection.quit()


def _outcome_of(error: Exception) -> Outcome:
    """Classifies an SMTP failure.

    A permanent (5xx) reply to the message body rejects only that message. An error reply at any other stage, such as
    the login or the recipient, would be the same for every message, so it applies to the whole channel.
    """
    reply: bytes | str
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        code, reply = next(iter(error.recipients.values()))
    elif isinstance(error, smtplib.SMTPResponseException):
        code, reply = error.smtp_code, error.smtp_error
    else:
        return Outcome(Verdict.FAILED, str(error) or type(error).__name__)
    # A real reply from the server is bytes. A str is an error that smtplib generated itself.
    if isinstance(reply, str) or not 400 <= code < 600:
        return Outcome(Verdict.FAILED, "invalid response from the mail server")
    text = " ".join(["SMTP", str(code), *reply.decode(errors="replace").split()])
    if code >= 500 and isinstance(error, smtplib.SMTPDataError):
        return Outcome(Verdict.MESSAGE_REFUSED, text)
    return Outcome(Verdict.NOT_NOW if code < 500 or code == _STORAGE_EXCEEDED else Verdict.CHANNEL_REFUSED, text)
