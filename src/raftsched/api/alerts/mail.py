"""Hands one letter to the mail server, with the patience that RFC 5321 asks for, and judges the server's answer."""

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
# RFC 5321, 4.5.3.2. A client that gives up on the answer to a whole letter causes a second copy.
REPLY_S = 300.0
DATA_REPLY_S = 600.0
# Bounds a server that never ends a reply.
_SESSION_S = 3_600.0
_QUIT_S = 1.0
# Servers use this code for a full mailbox or too many recipients, which may pass: RFC 5321, 4.5.3.1.10.
_STORAGE_EXCEEDED = 552


class _Connection(smtplib.SMTP):
    """Waits much longer for a reply than for the connection itself."""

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
        """The connection is closed after a refusal, so a reset would only delay the outcome."""
        return 250, b""


class _TlsConnection(_Connection, smtplib.SMTP_SSL):
    pass


class SmtpSession:
    """One connection, on a thread of its own: a slow server holds up neither other channels nor the node's exit."""

    def __init__(self, smtp: SmtpSettings, tls: ssl.SSLContext | None) -> None:
        self._smtp = smtp
        self._tls = tls
        self._connection: _Connection | None = None
        self._is_abandoned = False

    async def send(self, email: EmailMessage) -> Outcome:
        ended: Future[Outcome] = Future()
        ended.set_running_or_notify_cancel()
        threading.Thread(target=self._run, args=(email, ended), name="raftsched-mail", daemon=True).start()
        try:
            return await asyncio.wait_for(asyncio.wrap_future(ended), _SESSION_S)
        except TimeoutError:
            return Outcome(Verdict.FAILED, "the mail server does not end its answer")
        finally:
            self._hang_up()

    def _hang_up(self) -> None:
        self._is_abandoned = True
        if self._connection is not None and (sock := self._connection.sock) is not None:
            # The thread may have closed the socket meanwhile.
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
        """Raises OSError, which includes SMTPException."""
        smtp = self._smtp
        host, port = split_address(smtp.server)
        # Without a name for its greeting, smtplib would look this machine up in the DNS.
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
            # The server has accepted the message, so a failed goodbye must not send it again.
            with suppress(OSError):
                connection.quit()


def _outcome_of(error: Exception) -> Outcome:
    """A permanent answer to the letter's content concerns that letter. Any other would meet every letter."""
    reply: bytes | str
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        code, reply = next(iter(error.recipients.values()))
    elif isinstance(error, smtplib.SMTPResponseException):
        code, reply = error.smtp_code, error.smtp_error
    else:
        return Outcome(Verdict.FAILED, str(error) or type(error).__name__)
    # A server's reply comes as bytes, and smtplib's own complaint as text.
    if isinstance(reply, str) or not 400 <= code < 600:
        return Outcome(Verdict.FAILED, "no valid answer from the mail server")
    text = " ".join(["SMTP", str(code), *reply.decode(errors="replace").split()])
    if code >= 500 and isinstance(error, smtplib.SMTPDataError):
        return Outcome(Verdict.MESSAGE_REFUSED, text)
    return Outcome(Verdict.NOT_NOW if code < 500 or code == _STORAGE_EXCEEDED else Verdict.CHANNEL_REFUSED, text)
