# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class NodeHealth(StrEnum):
    """Whether a node is serving and, if not, why.

    * NO_QUORUM: The node cannot reach a quorum.
    * DRAINING: The node is shutting down.
    * DIVERGED: The node's state differs from the quorum's. It has stopped serving, and must be rebuilt from the other
      nodes.
    * NOT_A_MEMBER: The node was removed from the cluster, or has not been added yet.
    * JOINING: The node is new or has lost its log, and still lacks committed changes. It is catching up from the other
      nodes, and does not add to the cluster's fault tolerance until it has done so.
    * BEHIND: The node has not caught up with the leader yet, or lags by more than 3 s.
    * STALLED: The node's disk or its core thread has hung for more than 3 s. The node refuses calls.
    * CONVERTING: The node converts the data of an earlier release, and refuses calls until it has finished.
    """

    __module__ = "raftsched.client.types.cluster_values"

    UNSPECIFIED = "UNSPECIFIED"
    SERVING = "SERVING"
    NO_QUORUM = "NO_QUORUM"
    DRAINING = "DRAINING"
    DIVERGED = "DIVERGED"
    NOT_A_MEMBER = "NOT_A_MEMBER"
    JOINING = "JOINING"
    BEHIND = "BEHIND"
    STALLED = "STALLED"
    CONVERTING = "CONVERTING"


class NodeRole(StrEnum):
    """A member's role in Raft.

    * VOTER: The node counts towards the quorum.
    * LEARNER: The node has not caught up yet. It counts neither in elections nor towards committing changes.
    """

    __module__ = "raftsched.client.types.cluster_values"

    UNSPECIFIED = "UNSPECIFIED"
    VOTER = "VOTER"
    LEARNER = "LEARNER"


class AlarmKind(StrEnum):
    """The cause of an alarm.

    * CLOCK: A node's clock is wrong, or the replicated clock is ahead of the nodes' clocks or was set back in the last
      hour.
    * DEAD_LETTERS: The number of dead letters exceeds this node's quota. Replay or discard them, delete their jobs, or
      limit their age with the node setting `dead_letter_max_age`.
    * DISK: This node's disk is nearly full. All nodes store the same data, so the other disks may fill up soon.
    * NODE_BEHIND: A member has prevented the level from rising for a long time, or cannot connect because its release
      is too old.
    * NO_NEW_WORK: Too many nodes have less free space than their disk reserve. Calls that add work are refused with
      DISKS_NEARLY_FULL.
    """

    __module__ = "raftsched.client.types.cluster_values"

    UNSPECIFIED = "UNSPECIFIED"
    CLOCK = "CLOCK"
    DEAD_LETTERS = "DEAD_LETTERS"
    DISK = "DISK"
    NODE_BEHIND = "NODE_BEHIND"
    NO_NEW_WORK = "NO_NEW_WORK"


class PortCallers(StrEnum):
    """What a caller needs in order to use a port.

    * ROLE: A role, which a token, a certificate or a person may have.
    * CERTIFICATE: A certificate from the node's CA.
    """

    __module__ = "raftsched.client.types.cluster_values"

    UNSPECIFIED = "UNSPECIFIED"
    ANYONE = "ANYONE"
    ROLE = "ROLE"
    CERTIFICATE = "CERTIFICATE"
    CERTIFICATE_AND_ROLE = "CERTIFICATE_AND_ROLE"
    CLUSTER_SECRET = "CLUSTER_SECRET"


class ProtectionState(StrEnum):
    """Whether a cluster is protected.

    * PROTECTED: Every port of every member authenticates its callers, and is encrypted or listens only on loopback.
    * UNKNOWN: The known ports are protected, but those of some member are unknown.
    """

    __module__ = "raftsched.client.types.cluster_values"

    UNSPECIFIED = "UNSPECIFIED"
    PROTECTED = "PROTECTED"
    UNPROTECTED = "UNPROTECTED"
    UNKNOWN = "UNKNOWN"


class ProtectionGapKind(StrEnum):
    """The subject of a gap in a cluster's protection.

    * UNKNOWN_NODE: The ports of a member are unknown.
    * PEER_PORT: A peer port admits anyone.
    * ROLES: A client port or an HTTP port admits anyone, or only some nodes enforce roles.
    * ENCRYPTION: A client port or an HTTP port that other machines can reach is not encrypted.
    * DIFFERENCE: The members protect a port in different ways.
    """

    __module__ = "raftsched.client.types.cluster_values"

    UNSPECIFIED = "UNSPECIFIED"
    UNKNOWN_NODE = "UNKNOWN_NODE"
    PEER_PORT = "PEER_PORT"
    ROLES = "ROLES"
    ENCRYPTION = "ENCRYPTION"
    DIFFERENCE = "DIFFERENCE"
