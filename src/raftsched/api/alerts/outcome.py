"""The outcome of one attempt to deliver an alert message to its channel, a webhook URL or an e-mail address.

`sender.py` and `mail.py` produce an Outcome. `delivery_loop.py` derives from it whether to retry the message, and
whether to delay or stop all deliveries to the channel.
"""

from enum import Enum, auto
from typing import NamedTuple

from raftsched.v1 import alert_pb2


class Verdict(Enum):
    """What a delivery attempt means for the message and for its channel."""

    DELIVERED = auto()
    # The message will be retried. The channel's other messages are still sent.
    FAILED = auto()
    # The receiver is overloaded or temporarily unavailable. The message will be retried, and the whole channel backs
    # off.
    NOT_NOW = auto()
    # The receiver permanently rejected this message.
    MESSAGE_REFUSED = auto()
    # The receiver permanently rejected the channel's address, for example with HTTP 410.
    CHANNEL_REFUSED = auto()
    # No attempt was made, so nothing new is known about the channel.
    UNSENT = auto()


_STATES = {
    Verdict.DELIVERED: alert_pb2.CHANNEL_STATE_WORKING,
    Verdict.CHANNEL_REFUSED: alert_pb2.CHANNEL_STATE_STOPPED,
    Verdict.UNSENT: alert_pb2.CHANNEL_STATE_UNTRIED,
}


class Outcome(NamedTuple):
    """The result of an attempt.

    `error` is shown to users, so it never contains a password, URL path or response body.
    """

    verdict: Verdict = Verdict.DELIVERED
    error: str = ""
    # The wait that the receiver asked for in Retry-After, or 0.
    asked_ms: int = 0

    @property
    def is_final(self) -> bool:
        return self.verdict in (Verdict.MESSAGE_REFUSED, Verdict.CHANNEL_REFUSED)

    @property
    def channel_state(self) -> alert_pb2.ChannelState:
        if self.asked_ms:
            return alert_pb2.CHANNEL_STATE_THROTTLED
        return _STATES.get(self.verdict, alert_pb2.CHANNEL_STATE_FAILING)
