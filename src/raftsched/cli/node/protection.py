"""Refuses to start a node that `raftsched cluster status` would call unprotected.

The check precedes the node's first write. A refused node therefore leaves no identity in its data directory, which
would keep the settings of `cluster init` from using that directory.
"""

from pathlib import Path

from raftsched.api.cluster.protection import assess
from raftsched.cli.node.data_directory import locked
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.dispatch.cluster_view import PeerView
from raftsched.node.config import NodeConfig
from raftsched.node.credentials.cluster_secret import NONE, read_secrets
from raftsched.node.credentials.files import CredentialStatus
from raftsched.node.own_ports import own_ports
from raftsched.node.repair import STATE, open_state
from raftsched.v1 import cluster_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_OPEN

_SETTINGS_FOR_GAP = {
    cluster_pb2.PROTECTION_GAP_KIND_PEER_PORT: "cluster_secret_file, without the line none",
    cluster_pb2.PROTECTION_GAP_KIND_ROLES: "auth.enforce",
    cluster_pb2.PROTECTION_GAP_KIND_ENCRYPTION: "certificates under [tls] and [http]",
}


def require_protection(config: NodeConfig) -> None:
    """Raises Failure unless the node's settings, with its stored access mode, protect all its ports.

    Also raises the errors of opening the state, which is read only if the settings alone do not suffice.
    """
    secrets = read_secrets(config.cluster_secret_file.read_bytes()) if config.cluster_secret_file else (NONE,)
    ports = own_ports(config, CredentialStatus(requires_secret=NONE not in secrets))
    alone = [PeerView(config.node_id, config.peers[config.node_id], True, 0, ports=ports)]
    protection = assess(alone, ACCESS_MODE_OPEN, has_admin=True)
    if any(gap.kind == cluster_pb2.PROTECTION_GAP_KIND_ROLES for gap in protection.gaps):
        protection = assess(alone, _stored_access_mode(config.data_dir), has_admin=True)
    if protection.state == cluster_pb2.PROTECTION_STATE_PROTECTED:
        return
    missing = dict.fromkeys(_SETTINGS_FOR_GAP[gap.kind] for gap in protection.gaps)
    raise Failure(
        " ".join([f"node {config.node_id} does not start unprotected.", *(gap.summary for gap in protection.gaps)]),
        exit_code=USAGE,
        advice="for a new cluster, raftsched cluster init writes protected settings. These settings lack: "
        f"{'; '.join(missing)}. To accept the risk, or until a running cluster is protected, give --insecure or set "
        "insecure = true (docs/operating/security.md)",
    )


def _stored_access_mode(data_dir: Path) -> int:
    """A node without a state counts as open, since it admits callers before it has learned its cluster's mode."""
    if not (data_dir / STATE / "data.mdb").exists():
        return ACCESS_MODE_OPEN
    # Imported here because the command line's modules load without NumPy.
    from raftsched.state.queries.cluster import access_mode

    with locked(data_dir), open_state(data_dir / STATE) as store, store.read() as view:
        return access_mode(view)
