"""Prints whether the cluster is protected, for `cluster status` and the `auth` commands."""

from collections.abc import Iterable, Iterator

from raftsched.cli.printing.output import print_table
from raftsched.client import ClusterStatus, Port, PortCallers, Protection, ProtectionGap

_CALLERS = {
    PortCallers.ANYONE: "anyone",
    PortCallers.ROLE: "role",
    PortCallers.CERTIFICATE: "certificate",
    PortCallers.CERTIFICATE_AND_ROLE: "certificate and role",
    PortCallers.CLUSTER_SECRET: "cluster secret",
}
NOT_REPORTED = "UNKNOWN: Nodes report it only to an admin of all namespaces."


def best_assessor(statuses: Iterable[ClusterStatus]) -> ClusterStatus:
    """Returns the status of the node that knows the ports of the most members, and among those the newest state."""

    def rank(status: ClusterStatus) -> tuple[int, int]:
        nodes = status.protection.nodes if status.protection else ()
        return sum(node.client is not None for node in nodes), status.applied_index

    return max(statuses, key=rank)


def protection_facts(protection: Protection | None) -> Iterator[tuple[str, str]]:
    """Yields the verdict, and the gaps that are warnings. Of the other gaps, only the one to close next is shown."""
    if protection is None:
        yield "protection", NOT_REPORTED
        return
    yield "protection", f"{protection.state}: {protection.summary}"
    for place, gap in enumerate(protection.gaps):
        if gap.warning or place == 0:
            yield gap_fact(gap, "WARNING" if gap.warning else "advice")


def gap_fact(gap: ProtectionGap, label: str = "WARNING") -> tuple[str, str]:
    return label, f"{gap.summary}\nnext: {gap.next_step}\n  {gap.command}"


def print_ports(protection: Protection | None, members: Iterable[int]) -> None:
    known = {node.node: node for node in protection.nodes if node.client} if protection else {}
    rows = (
        (member, *map(_port_text, (node.client, node.peer, node.http)))
        if (node := known.get(member))
        else (member, "unknown", "unknown", "unknown")
        for member in members
    )
    print_table(("node", "client port", "peer port", "HTTP port"), rows, empty="", title="\nports, and who may call")


def _port_text(port: Port | None) -> str:
    if port is None:
        return "off"
    encryption = "encrypted" if port.encrypted else "unencrypted"
    return f"{_CALLERS.get(port.callers, 'unknown')}, {encryption}{', loopback' if port.loopback else ''}"
