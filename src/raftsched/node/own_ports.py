"""Describes how a node's own settings protect its client, peer and HTTP ports.

The node reports this to its peers. `api/cluster/protection.py` adds the replicated access mode, and assesses the
cluster. The description must match what `api/access/guard.py`, `api/http/access.py` and `credentials/files.py` admit.
"""

from raftsched.node.config import NodeConfig
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.http_settings import OFF, is_loopback
from raftsched.raft.peer_connection import split_address
from raftsched.v1 import cluster_pb2
from raftsched.v1.cluster_pb2 import NodePorts, Port


def own_ports(config: NodeConfig, credentials: CredentialStatus) -> NodePorts:
    """Returns the node's ports as they are while the cluster's access mode is OPEN."""
    tls, http = config.tls, config.http
    # The peer port is bound to the same host as the client port.
    loopback = is_loopback(split_address(config.listen)[0])
    client = Port(encrypted=tls is not None, callers=cluster_pb2.PORT_CALLERS_ANYONE, loopback=loopback)
    if tls and tls.require_client_certificate:
        client.callers = cluster_pb2.PORT_CALLERS_CERTIFICATE
    peer = Port(encrypted=True, callers=cluster_pb2.PORT_CALLERS_CLUSTER_SECRET, loopback=loopback)
    if not credentials.requires_secret:
        peer.encrypted = tls is not None
        peer.callers = cluster_pb2.PORT_CALLERS_CERTIFICATE if tls else cluster_pb2.PORT_CALLERS_ANYONE
    ports = NodePorts(node=config.node_id, client=client, peer=peer, has_cluster_secret=credentials.has_secret)
    if http.listen != OFF:
        demands_role = http.has_tokens or (tls is not None and not http.insecure)
        ports.http.encrypted = http.certificate is not None
        ports.http.callers = cluster_pb2.PORT_CALLERS_ROLE if demands_role else cluster_pb2.PORT_CALLERS_ANYONE
        ports.http.loopback = not http.listen or is_loopback(split_address(http.listen)[0])
    return with_roles(ports) if config.auth.enforce else ports


def with_roles(ports: NodePorts) -> NodePorts:
    """Returns a copy of `ports` as they are once roles are enforced. Roles do not apply to the peer port."""
    enforced = NodePorts()
    enforced.CopyFrom(ports)
    for port in (enforced.client, enforced.http):
        if port.callers == cluster_pb2.PORT_CALLERS_ANYONE:
            port.callers = cluster_pb2.PORT_CALLERS_ROLE
        elif port.callers == cluster_pb2.PORT_CALLERS_CERTIFICATE:
            port.callers = cluster_pb2.PORT_CALLERS_CERTIFICATE_AND_ROLE
    return enforced
