"""The outcome of one attempt to send a message, for the message and for its channel."""

from enum import Enum, auto
from typing import NamedTuple

from raftsched.v1 import alert_pb2


class Verdict(Enum):
    DELIVERED = auto()
    # The message is tried again, and the channel's other messages go on.
    FAILED = auto()
    # The message is tried again, and the whole channel waits.
    NOT_NOW = auto()
    MESSAGE_REFUSED = auto()
    CHANNEL_REFUSED = auto()
    # The receiver was not asked, so nothing new is known about the channel.
    UNSENT = auto()


_STATES = {
    Verdict.DELIVERED: alert_pb2.CHANNEL_STATE_WORKING,
    Verdict.CHANNEL_REFUSED: alert_pb2.CHANNEL_STATE_STOPPED,
    Verdict.UNSENT: alert_pb2.CHANNEL_STATE_UNTRIED,
}


class Outcome(NamedTuple):
    """The error is listed, so it never holds a password, a URL's path or the body of an answer."""

    verdict: Verdict = Verdict.DELIVERED
    error: str = ""
    # The wait that the receiver asked for.
    asked_ms: int = 0

    @property
    def is_final(self) -> bool:
        return self.verdict in (Verdict.MESSAGE_REFUSED, Verdict.CHANNEL_REFUSED)

    @property
    def channel_state(self) -> alert_pb2.ChannelState:
        if self.asked_ms:
            return alert_pb2.CHANNEL_STATE_THROTTLED
        return _STATES.get(self.verdict, alert_pb2.CHANNEL_STATE_FAILING)
