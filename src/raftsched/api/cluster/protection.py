"""Assesses whether the cluster is protected, from the ports that its members report, and says what to do next.

A *gap* is one missing protection, such as a port without TLS. The gaps are listed in the order in which a running
cluster can close them without downtime. The cluster secret is first, because a node with TLS and a node without it need
that secret to connect. Roles come before TLS, because a node with TLS closes its HTTP API to callers without a token.
"""

import shlex
from collections.abc import Iterator, Sequence, Set

from raftsched.dispatch.cluster_view import PeerView
from raftsched.node.own_ports import with_roles
from raftsched.raft.peer_connection import split_address
from raftsched.v1 import cluster_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, ACCESS_MODE_OBSERVE, AccessMode
from raftsched.v1.cluster_pb2 import PORT_CALLERS_ANYONE, NodePorts, Port, Protection, ProtectionGap

# Advice may be followed twice. With `set -C`, the shell refuses to overwrite a credential that is in use.
_NEW_FILES = "umask 077; set -C"
_RESTART = "raftsched node --config node.toml"
_WITH_SECRET = f"{_RESTART} --cluster-secret-file cluster.secret"
_CLIENTS_FOLLOW = (
    "a caller with TLS reaches only the nodes with TLS, so give workers and programs RAFTSCHED_TLS_AUTHORITY after the"
    " first node has restarted, and before the last one does"
)
_DEMANDS_CERTIFICATE = (cluster_pb2.PORT_CALLERS_CERTIFICATE, cluster_pb2.PORT_CALLERS_CERTIFICATE_AND_ROLE)
_DEMANDS_ROLE = (cluster_pb2.PORT_CALLERS_ROLE, cluster_pb2.PORT_CALLERS_CERTIFICATE_AND_ROLE)


def assess(members: Sequence[PeerView], mode: int, *, has_admin: bool) -> Protection:
    """Returns the protection of a cluster with the access mode `mode`. `has_admin` says whether an admin exists."""
    members = sorted(members, key=lambda member: member.node_id)
    nodes = [_ports_of(member, mode) for member in members]
    known = [node for node in nodes if node.HasField("client")]
    unknown = [node.node for node in nodes if not node.HasField("client")]
    hosts = {member.node_id: split_address(member.address)[0] for member in members}
    openings = [*_open_peer_ports(known), *_missing_roles(known, mode, has_admin), *_missing_tls(known, hosts)]
    gaps = [*_unshared_secrets([one for one in members if one.node_id not in unknown]), *openings, *_differences(known)]
    for gap in gaps:
        gap.warning = gap.kind == cluster_pb2.PROTECTION_GAP_KIND_DIFFERENCE or not _is_open_on_purpose(known)
    if unknown:
        gaps.insert(0, _unknown_nodes(unknown))
    state, summary = _verdict(known, unknown, {gap.kind for gap in openings})
    return Protection(state=state, summary=summary, access_mode=AccessMode.Name(mode), nodes=nodes, gaps=gaps)


def warnings_of(protection: Protection) -> list[str]:
    """Returns the gaps that are warnings, each as one line that begins with the gap's summary."""
    return [f"{gap.summary} {gap.next_step} Next: `{gap.command}`" for gap in protection.gaps if gap.warning]


def _ports_of(member: PeerView, mode: int) -> NodePorts:
    # The last report of an unreachable member does not count: it may have been restarted with other settings.
    if member.ports is None or not member.connected or member.is_silent:
        return NodePorts(node=member.node_id)
    return with_roles(member.ports) if mode == ACCESS_MODE_ENFORCE else member.ports


def _all_ports(known: Sequence[NodePorts]) -> list[Port]:
    return [port for node in known for port in (node.client, node.peer, node.http) if port.callers]


def _is_open_on_purpose(known: Sequence[NodePorts]) -> bool:
    """Whether this looks like a cluster for development: on loopback only, and open to every caller on all nodes."""
    return (
        all(port.loopback for port in _all_ports(known))
        and all(node.client.callers == PORT_CALLERS_ANYONE for node in known)
        and len({node.peer.callers for node in known}) <= 1
        and len({node.http.callers for node in known if node.HasField("http")}) <= 1
    )


def _verdict(
    known: Sequence[NodePorts], unknown: Sequence[int], openings: Set[int]
) -> tuple["cluster_pb2.ProtectionState", str]:
    ports = _all_ports(known)
    if openings:
        open_ports = [port for port in ports if port.callers == PORT_CALLERS_ANYONE]
        if openings == {cluster_pb2.PROTECTION_GAP_KIND_ENCRYPTION}:
            summary = "Callers are authenticated, but some traffic crosses the network unencrypted."
        elif not open_ports:
            summary = "Callers are authenticated, but only some nodes check their roles."
        elif all(port.loopback for port in open_ports) and not unknown:
            summary = "Every user of a node's machine can control the cluster."
        else:
            summary = "Anyone who reaches an open port can control the cluster."
        return cluster_pb2.PROTECTION_STATE_UNPROTECTED, summary
    if unknown:
        return cluster_pb2.PROTECTION_STATE_UNKNOWN, f"The known ports are protected, but check {_named(unknown)}."
    encryption = "is encrypted" if all(port.encrypted for port in ports) else "is encrypted or on loopback"
    return cluster_pb2.PROTECTION_STATE_PROTECTED, f"Every port authenticates its callers, and {encryption}."


def _unknown_nodes(unknown: Sequence[int]) -> ProtectionGap:
    return ProtectionGap(
        kind=cluster_pb2.PROTECTION_GAP_KIND_UNKNOWN_NODE,
        nodes=unknown,
        summary=f"The ports of {_named(unknown)} are unknown.",
        next_step="Only connected nodes report their ports, so start the others.",
        command="raftsched cluster status",
    )


def _unshared_secrets(members: Sequence[PeerView]) -> Iterator[ProtectionGap]:
    """Yields a gap if two members have cluster secrets, but none in common.

    Such members still connect while their secret files have the line "none", which admits peers without a secret.
    Removing that line would disconnect them.
    """
    having = [member for member in members if member.secret_ids]
    for model in having:
        if others := [other.node_id for other in having if set(model.secret_ids).isdisjoint(other.secret_ids)]:
            yield ProtectionGap(
                kind=cluster_pb2.PROTECTION_GAP_KIND_DIFFERENCE,
                nodes=others,
                summary=f"The nodes differ: node {model.node_id} shares no cluster secret with {_named(others)}.",
                next_step=(
                    f"Add the secret of node {model.node_id} to the cluster secret file of every node. Remove no line,"
                    " not even none, until this warning is gone, or the nodes cannot connect."
                ),
                command="raftsched cluster status",
            )
            return


def _open_peer_ports(known: Sequence[NodePorts]) -> Iterator[ProtectionGap]:
    open_nodes = [node.node for node in known if node.peer.callers == PORT_CALLERS_ANYONE]
    if not open_nodes:
        return
    lacking = [node.node for node in known if not node.has_cluster_secret]
    having = [node.node for node in known if node.has_cluster_secret]
    if not having:
        next_step = (
            "Create one cluster secret, copy the file to every node, name it in the setting cluster_secret_file, and"
            " restart one node at a time."
        )
        command = f"({_NEW_FILES}; raftsched certs secret > cluster.secret && echo none >> cluster.secret)"
    elif lacking:
        next_step = (
            f"Copy the cluster secret file of node {having[0]} to {_named(lacking)}, name it in the setting"
            " cluster_secret_file, and restart one node at a time."
        )
        command = _WITH_SECRET
    else:
        next_step = "Once every node has the same cluster secret, remove the line none from its file on every node."
        command = "sed -i '/^none/d' cluster.secret"
    yield ProtectionGap(
        kind=cluster_pb2.PROTECTION_GAP_KIND_PEER_PORT,
        nodes=open_nodes,
        summary=f"The peer port of {_named(open_nodes)} admits anyone as a node, with control of everything.",
        next_step=next_step,
        command=command,
    )


def _missing_roles(known: Sequence[NodePorts], mode: int, has_admin: bool) -> Iterator[ProtectionGap]:
    clients = [node.node for node in known if node.client.callers == PORT_CALLERS_ANYONE]
    https = [node.node for node in known if node.http.callers == PORT_CALLERS_ANYONE]
    enforcing = [node.node for node in known if node.client.callers in _DEMANDS_ROLE]
    lax = [node.node for node in known if node.node not in enforcing]
    if clients or https:
        where = [
            f"the {name} port of {_named(nodes)}" for name, nodes in (("client", clients), ("HTTP", https)) if nodes
        ]
        summary = f"Anyone may read and run jobs, and create an admin token, at {' and at '.join(where)}."
        kind, nodes = cluster_pb2.PROTECTION_GAP_KIND_ROLES, sorted({*clients, *https})
    elif enforcing and lax:
        summary = f"Any client certificate may do everything at {_named(lax)}."
        kind, nodes = cluster_pb2.PROTECTION_GAP_KIND_ROLES, lax
    else:
        return
    if enforcing:
        summary += f" The nodes differ: roles are enforced only on {_named(enforcing)}."
    if not has_admin:
        next_step = "Create an admin token, and name its file in RAFTSCHED_TOKEN_FILE."
        command = f"({_NEW_FILES}; raftsched token create --role admin admin > admin.token)"
    elif enforcing:
        next_step = "Check raftsched token list for tokens that you do not know, then enforce roles on all nodes."
        command = "raftsched auth enforce"
    elif mode == ACCESS_MODE_OBSERVE:
        next_step = "Once raftsched auth observe lists no recent call, enforce roles."
        command = "raftsched auth enforce"
    else:
        next_step = (
            "Give each program and worker a token from raftsched token create, then find the callers that you missed."
        )
        command = "raftsched auth observe"
    yield ProtectionGap(kind=kind, nodes=nodes, summary=summary, next_step=next_step, command=command)


def _missing_tls(known: Sequence[NodePorts], hosts: dict[int, str]) -> Iterator[ProtectionGap]:
    def is_exposed(port: Port) -> bool:
        return bool(port.callers) and not port.encrypted and not port.loopback

    if clients := [node.node for node in known if is_exposed(node.client)]:
        if any(node.client.encrypted for node in known):
            next_step, command = _finish_tls(known, clients)
        else:
            next_step = (
                "Issue certificates. Then set tls.certificate, tls.key, tls.authority and"
                f" tls.require_client_certificate = false, and restart one node at a time; {_CLIENTS_FOLLOW}."
            )
            issues = (f"raftsched certs issue node-{node} --host {shlex.quote(host)}" for node, host in hosts.items())
            command = " && ".join(["raftsched certs init", *issues])
        yield ProtectionGap(
            kind=cluster_pb2.PROTECTION_GAP_KIND_ENCRYPTION,
            nodes=clients,
            summary=f"Tokens and payloads reach the client port of {_named(clients)} unencrypted.",
            next_step=next_step,
            command=command,
        )
    if https := [node.node for node in known if is_exposed(node.http)]:
        files = f"certs/node-{https[0]}"
        yield ProtectionGap(
            kind=cluster_pb2.PROTECTION_GAP_KIND_ENCRYPTION,
            nodes=https,
            summary=f"Tokens and payloads reach the HTTP port of {_named(https)} unencrypted.",
            next_step=(
                "Unless only a proxy that terminates TLS can reach the port, set certificate and key under [http], and"
                " restart one node at a time."
            ),
            command=f"{_RESTART} --http-certificate {files}.pem --http-key {files}.key",
        )


def _finish_tls(known: Sequence[NodePorts], lacking: Sequence[int]) -> tuple[str, str]:
    """Returns the next step and the command that give the nodes `lacking` the TLS settings that another node has."""
    model = next(node for node in known if node.client.encrypted)
    files = f"certs/node-{lacking[0]}"
    return (
        f"Give {_named(lacking)} [tls] settings like those of node {model.node}, and restart one node at a time;"
        f" {_CLIENTS_FOLLOW}.",
        f"{_requiring_certificates(model.client.callers in _DEMANDS_CERTIFICATE)} --tls-certificate {files}.pem"
        f" --tls-key {files}.key --tls-authority certs/authority.pem",
    )


def _requiring_certificates(requires: bool) -> str:
    return f"RAFTSCHED_TLS_REQUIRE_CLIENT_CERTIFICATE={str(requires).lower()} {_RESTART}"


def _differences(known: Sequence[NodePorts]) -> Iterator[ProtectionGap]:
    """Yields the differences between nodes that leave no port open, and that no other gap therefore names."""

    def difference(what: str, having: list[int], lacking: list[int], next_step: str, command: str) -> ProtectionGap:
        return ProtectionGap(
            kind=cluster_pb2.PROTECTION_GAP_KIND_DIFFERENCE,
            nodes=lacking,
            summary=f"The nodes differ: {what} on {_named(having)}, but not on {_named(lacking)}.",
            next_step=next_step,
            command=command,
        )

    having = [node.node for node in known if node.peer.callers == cluster_pb2.PORT_CALLERS_CLUSTER_SECRET]
    lacking = [node.node for node in known if node.peer.callers == cluster_pb2.PORT_CALLERS_CERTIFICATE]
    if having and lacking:
        next_step = f"Give {_named(lacking)} the cluster secret file of node {having[0]}, without the line none."
        yield difference("the peer port requires the cluster secret", having, lacking, next_step, _WITH_SECRET)
    with_tls = [node for node in known if node.client.encrypted]
    lacking = [node.node for node in known if not node.client.encrypted and node.client.loopback]
    if with_tls and lacking:
        having = [node.node for node in with_tls]
        yield difference("the client port has TLS", having, lacking, *_finish_tls(known, lacking))
    having = [node.node for node in with_tls if node.client.callers in _DEMANDS_CERTIFICATE]
    lacking = [node.node for node in with_tls if node.node not in having]
    if having and lacking:
        next_step = (
            f"Give all nodes the same tls.require_client_certificate, for example by restarting node {lacking[0]}."
        )
        command = _requiring_certificates(True)
        yield difference("the client port requires a certificate", having, lacking, next_step, command)
    having = [node.node for node in known if node.http.encrypted]
    lacking = [node.node for node in known if node.http.loopback and not node.http.encrypted]
    if having and lacking:
        files = f"certs/node-{lacking[0]}"
        next_step = f"Set certificate and key under [http] on {_named(lacking)}, and restart one node at a time."
        command = f"{_RESTART} --http-certificate {files}.pem --http-key {files}.key"
        yield difference("the HTTP port has TLS", having, lacking, next_step, command)


def _named(nodes: Sequence[int]) -> str:
    """Returns "node 1", "nodes 1 and 2", or "nodes 1, 2 and 3"."""
    *others, last = nodes
    return f"nodes {', '.join(map(str, others))} and {last}" if others else f"node {last}"
