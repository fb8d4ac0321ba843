"""Encodes a node's release in its Hello, the first message on a connection between nodes, and decodes a peer's.

A release can run a range of levels: versions of the replicated behaviour (model/levels.py). `tcp_peers.py` admits a
peer only if the two ranges overlap.
"""

from raftsched.internal.v1 import peer_pb2
from raftsched.model import levels
from raftsched.model.levels import Release

_NAME_MAX_LENGTH = 100


def with_release(hello: peer_pb2.Hello, release: Release) -> peer_pb2.Hello:
    # Release 0.1.0 reads only `version`, and admits a peer only if that is "0.1.0". So the field names the oldest
    # release that can run this node's current level. At level 1 an old node admits this node. At a later level it
    # refuses this node, and its log names the release to install.
    hello.version = levels.RELEASE_OF_LEVEL[release.lowest]
    hello.release, hello.pins_level = release.name, release.pins_level
    hello.lowest_level, hello.highest_level = release.lowest, release.highest
    return hello


def release_of(hello: peer_pb2.Hello) -> Release:
    """Returns the sender's release.

    A Hello without a range of levels counts as level 1 if it is from release 0.1.0. Any other such Hello gets level 0,
    which no release runs, so that its sender is refused.
    """
    if hello.highest_level:
        return Release(hello.release[:_NAME_MAX_LENGTH], hello.lowest_level, hello.highest_level, hello.pins_level)
    level = levels.LEVEL_1 if hello.version == levels.RELEASE_OF_LEVEL[levels.LEVEL_1] else 0
    return Release(hello.version[:_NAME_MAX_LENGTH] or "of an unknown release", level, level)


def describe_mismatch(node_id: int, peer: Release, own: Release) -> str:
    """Returns the error text for two nodes that share no level, which names the node to upgrade."""
    older = f"node {node_id}" if peer.highest < own.lowest else "this node"
    return f"node {node_id} runs raftsched {peer}, this one {own}: upgrade {older}"
