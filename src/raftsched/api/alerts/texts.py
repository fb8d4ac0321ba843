"""Words an alert message for a chat and for an e-mail. Names and output stay text, and their length is bounded."""

import re

from raftsched.api.alerts.details import Details
from raftsched.api.alerts.redaction import plain
from raftsched.model import alerts
from raftsched.v1.alert_pb2 import AlertDelivery

# Some chats refuse a message of more than 2,000 characters.
_CAUSE_LENGTH = 200
_OUTPUT_LINES = 10
_OUTPUT_LENGTH = 700
_SUBJECT_CAUSE_LENGTH = 120
# Chats have no common way to escape text. So the signs that begin a mention, a link or code are replaced by similar
# ones, or are followed by a zero-width space. An address such as root@db1 mentions nobody, and stays as it is.
_MARKUP = (
    (re.compile("<"), "\u2039"),
    (re.compile("`"), "'"),
    (re.compile(r"(?<![^\W_])@|@(?=(?:everyone|here|channel|all)\b)", re.IGNORECASE), "@\u200b"),
    (re.compile(r"\]\("), "]\u200b("),
)


class Texts:
    """The texts of one message."""

    def __init__(self, cluster_id: str, delivery: AlertDelivery, details: Details) -> None:
        self.headline = " ".join(plain(_headline(cluster_id, delivery, details)).split())
        self._command, self._cause, self._lines = "", "", list[str]()
        if delivery.type == alerts.RAISED:
            self._command = details.command and _start(f"$ {' '.join(plain(details.command).split())}", _CAUSE_LENGTH)
            self._cause = _start(plain(details.cause), _CAUSE_LENGTH)
            lines = [line.rstrip() for line in plain(details.output).splitlines() if line.strip()]
            self._lines = _end("\n".join(lines[-_OUTPUT_LINES:]), _OUTPUT_LENGTH).splitlines()

    @property
    def excerpt(self) -> str:
        """The command, the cause of the failure and the end of the output; empty if there is none of them."""
        return "\n".join(filter(None, (self._command, self._cause, *self._lines)))

    def for_chat(self) -> str:
        return _inert(self.headline) + (f"\n```\n{_inert(self.excerpt)}\n```" if self.excerpt else "")

    def subject(self) -> str:
        last_line = _end(self._lines[-1], _SUBJECT_CAUSE_LENGTH) if self._lines else ""
        subject = f"{self.headline} {last_line or _start(self._cause, _SUBJECT_CAUSE_LENGTH)}"
        # Prevent header injection: "=?" starts a MIME encoded word, through which a job's name could add header lines.
        return " ".join(subject.split()).replace("=?", "= ?")


def _headline(cluster_id: str, delivery: AlertDelivery, details: Details) -> str:
    if delivery.type == alerts.TEST:
        return f"[{cluster_id}] Test: the channel {delivery.channel} works."
    alert = delivery.alert
    headline = f"[{cluster_id}] {'Alert' if delivery.type == alerts.RAISED else 'Resolved'}: {alert.message}"
    if not alert.job_id:
        return headline
    if details.worker:
        return f"{headline} Worker {details.worker}, queue {alert.queue}."
    return f"{headline} Queue {alert.queue}."


def _inert(text: str) -> str:
    for markup, replacement in _MARKUP:
        text = markup.sub(replacement, text)
    return text


def _start(text: str, length: int) -> str:
    return text if len(text) <= length else text[: length - 1] + "…"


def _end(text: str, length: int) -> str:
    return text if len(text) <= length else "…" + text[1 - length :]
