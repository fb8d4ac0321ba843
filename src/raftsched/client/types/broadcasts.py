"""The values of broadcasts, which are best-effort messages to everyone who polls a topic."""

from raftsched.client.messages.frozen import frozen


@frozen()
class Broadcast:
    """A message. Its topic has 1 to 200 characters, and its data up to 4 MiB."""

    topic: str
    data: bytes


@frozen()
class ReceivedBroadcasts:
    """The result of one poll."""

    messages: tuple[Broadcast, ...]
    # Pass this to the next poll, even if there were no messages. It is valid on every node.
    cursor: str
    # Whether messages after the previous cursor may have been lost: they were evicted, or a node has restarted.
    missed: bool
