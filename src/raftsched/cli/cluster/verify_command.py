"""`raftsched cluster verify`: starts a consistency check on all nodes, and polls them for the results.

Each node hashes its state as of one log index, checks its log, and compares the hash with its peers.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import click
import grpc

from raftsched.cli.cluster.node_reports import NodeReport, ask_nodes
from raftsched.cli.cluster.node_stubs import cluster_stub, first_response, token_metadata
from raftsched.cli.connection import Connection, connects
from raftsched.cli.parsing.values import DURATION
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP
from raftsched.cli.printing.output import print_table
from raftsched.cli.printing.progress import Show, progress
from raftsched.cli.printing.responses import print_response
from raftsched.client.errors import NodeNotReady, RaftschedError, Unavailable
from raftsched.model.durations import format_duration
from raftsched.v1 import cluster_pb2

ASK_EVERY_S = 0.2
_NODE_TIMEOUT_S = 3.0
# A node that has not responded for this long is given up on. This is also how long nodes that have finished get to
# learn each other's results.
_SILENCE_S = 5.0
# A busy node verifies five times as long as an idle one, and its machine may be three times as slow.
_MOST_SLOWER = 15
_DIVERGED, _RESTARTED, _UNFINISHED = "DIVERGED", "RESTARTED", "UNFINISHED"
_NO_RESPONSE = "NO_ANSWER"
_INTACT = "SAME"


@dataclass(slots=True)
class NodeVerdict:
    """One node's verification result so far.

    `verdict` is the name of the API's VerificationState without its prefix, or one of the constants above. "SAME" means
    intact and equal to the majority; `_MEANINGS` explains the others. `last_response_s` is the monotonic time of the
    node's last response.
    """

    id: int
    address: str
    verdict: str = _UNFINISHED
    index: int = 0
    content_hash: str = ""
    state_rows: int = 0
    log_entries: int = 0
    duration_ms: int = 0
    problem: str = ""
    last_response_s: float = 0.0
    # The address at which this command reaches the node. It is empty if only other nodes can reach the node.
    dial_address: str = ""

    @property
    def is_intact(self) -> bool:
        return self.verdict == _INTACT


@click.command("verify", epilog=EXIT_CODES_HELP)
@click.option(
    "--wait",
    "wait_ms",
    type=DURATION,
    default="1h",
    metavar="DURATION",
    help="Time to wait for the nodes to finish.  [default: 1h]",
)
@connects
def verify(connection: Connection, wait_ms: int) -> None:
    """Check every node's state and log for corruption.

    The cluster keeps serving meanwhile. Every node hashes its state at the same log index and checks the checksums of
    its log. A node stops serving if it differs from the majority or cannot read its data: see
    docs/operating/corruption.md.

    The exit code is 1 if a node is corrupt, did not respond or did not finish. If the cluster is reachable only through
    a forwarded port, the responding node reports the other nodes' results.

    \b
    Examples:
      raftsched cluster verify
      raftsched --json cluster verify --wait 10m
    """
    with connection.client() as client, progress(connection, "verifying") as show:
        nodes = ask_nodes(client.status(), connection)
        credentials = connection.credentials()
        index = _start(connection.nodes or [node.dial_address for node in nodes], credentials)
        verdicts = _poll(nodes, index, credentials, wait_s=wait_ms / 1000, show=show)
    print_response(
        connection, {"index": index, "nodes": [_document(one) for one in verdicts]}, lambda: _print(verdicts)
    )
    if not all(one.is_intact for one in verdicts):
        raise SystemExit(1)


def _start(addresses: Sequence[str], credentials: grpc.ChannelCredentials | None) -> int:
    """Starts the verification through the first node that accepts it, and returns the log index that will
    be verified.
    """

    def ask(address: str) -> int:
        with cluster_stub(address, credentials) as stub:
            return int(
                stub.StartVerification(
                    cluster_pb2.StartVerificationRequest(), timeout=10.0, metadata=token_metadata()
                ).index
            )

    return first_response(addresses, ask)


def _poll(
    nodes: Sequence[NodeReport], index: int, credentials: grpc.ChannelCredentials | None, *, wait_s: float, show: Show
) -> list[NodeVerdict]:
    """Polls the nodes until each has finished or stopped responding, or until `wait_s` has passed."""
    begun_s = time.monotonic()
    verdicts = [
        NodeVerdict(
            node.id,
            node.address,
            last_response_s=begun_s,
            dial_address="" if node.is_seen_by_peer else node.dial_address,
        )
        for node in nodes
    ]
    # The time at which all nodes had finished. Polling continues briefly, since a node may not have its peers' results
    # yet.
    finished_s: float | None = None
    while True:
        for one in verdicts:
            if one.dial_address:
                _ask(one, verdicts, index, credentials)
        now_s = time.monotonic()
        _give_up_on_unreachable(verdicts, now_s - begun_s)
        show("; ".join(f"node {node.id}: {one.verdict}" for node, one in zip(nodes, verdicts, strict=True)))
        if any(one.verdict in {_UNFINISHED, "RUNNING"} for one in verdicts):
            finished_s = None
        elif finished_s is None:
            finished_s = now_s
        is_compared = all(one.verdict != "ALONE" for one in verdicts)
        if finished_s is not None and (is_compared or now_s - finished_s >= _SILENCE_S):
            return verdicts
        if now_s - begun_s >= wait_s:
            return verdicts
        time.sleep(ASK_EVERY_S)


def _give_up_on_unreachable(verdicts: Sequence[NodeVerdict], waited_s: float) -> None:
    """Gives up on nodes that this command cannot reach and whose results no peer has relayed.

    A corrupt node sends its peers no result, so waiting could last forever. The nodes have the same data, but may
    differ in speed and load. So the timeout is a multiple of the slowest reachable node's duration, plus a margin.
    """
    asked = [one for one in verdicts if one.dial_address]
    if any(one.verdict in {_UNFINISHED, "RUNNING"} for one in asked):
        return
    if waited_s >= 2 * _SILENCE_S + _MOST_SLOWER * max((one.duration_ms for one in asked), default=0) / 1000:
        for one in verdicts:
            if one.verdict == _UNFINISHED:
                one.verdict, one.problem = _NO_RESPONSE, "It is unreachable, and has sent the other nodes no result."


def _apply_peer_results(verdicts: Sequence[NodeVerdict], response: cluster_pb2.GetVerificationResponse) -> None:
    """Sets the verdicts of unreachable nodes from the response of a node that agrees with the majority."""
    for one in verdicts:
        if not one.dial_address and one.id in response.same:
            one.verdict, one.index, one.problem = _INTACT, response.index, ""
            one.content_hash, one.state_rows = response.content_hash, response.state_rows
        elif not one.dial_address and one.id in response.other:
            one.verdict, one.index, one.problem = "DIFFERS", response.index, ""


def _ask(
    one: NodeVerdict, verdicts: Sequence[NodeVerdict], index: int, credentials: grpc.ChannelCredentials | None
) -> None:
    """Polls one node and updates its verdict, and the verdicts of unreachable nodes that it reports on."""
    if one.verdict in {_DIVERGED, _RESTARTED, "DAMAGED", "DIFFERS"}:
        return
    try:
        with cluster_stub(one.dial_address, credentials) as stub:
            # The status is fetched before the result. A node begins to verify when it applies the entry at `index`. So
            # if the status shows that entry as applied, and the node later knows of no verification, it has restarted.
            status = stub.GetStatus(cluster_pb2.GetStatusRequest(), timeout=_NODE_TIMEOUT_S, metadata=token_metadata())
            if status.health == cluster_pb2.NODE_HEALTH_STALLED:
                raise NodeNotReady("Its disk or its core thread hangs.")
            response = stub.GetVerification(
                cluster_pb2.GetVerificationRequest(), timeout=_NODE_TIMEOUT_S, metadata=token_metadata()
            )
    except RaftschedError as error:
        if time.monotonic() - one.last_response_s >= _SILENCE_S:
            one.verdict = _NO_RESPONSE
            one.problem = "" if isinstance(error, Unavailable) else error.message
        return
    one.last_response_s = time.monotonic()
    if response.index >= index and response.state == cluster_pb2.VERIFICATION_STATE_SAME:
        _apply_peer_results(verdicts, response)
    if response.node not in (0, one.id):
        # A load balancer routed this call to a different node, so the response's verdict is not that of the polled
        # node.
        return
    has_stopped = status.health == cluster_pb2.NODE_HEALTH_DIVERGED
    if response.index < index and not has_stopped:
        one.verdict = _RESTARTED if status.applied_index >= index else _UNFINISHED
        return
    one.verdict = cluster_pb2.VerificationState.Name(response.state).removeprefix("VERIFICATION_STATE_")
    if has_stopped and one.verdict not in {"DAMAGED", "DIFFERS"}:
        one.verdict = _DIVERGED
    one.index, one.content_hash, one.state_rows = response.index, response.content_hash, response.state_rows
    one.log_entries, one.duration_ms, one.problem = response.log_entries, response.duration_ms, response.problem


def _document(one: NodeVerdict) -> dict[str, Any]:
    return {
        "id": one.id,
        "address": one.address,
        "verdict": one.verdict,
        "index": one.index,
        "content_hash": one.content_hash,
        "state_rows": one.state_rows,
        "log_entries": one.log_entries,
        "duration_ms": one.duration_ms,
        "problem": one.problem,
    }


_MEANINGS = {
    "DAMAGED": "is corrupt and has stopped serving: repair it from the others, see docs/operating/corruption.md",
    "DIFFERS": "differs from the other nodes and has stopped serving: repair it, see docs/operating/corruption.md",
    _DIVERGED: "had stopped serving before: see its log, repair it from the others, see docs/operating/corruption.md",
    "ALONE": "is intact, but no majority has the same state: verify again when all nodes run",
    "CANCELLED": "was interrupted: verify again",
    _RESTARTED: "was restarted meanwhile: verify again",
    _NO_RESPONSE: "does not respond, so its data were not checked",
    _UNFINISHED: "has not finished",
    "RUNNING": "has not finished",
}


def _print(verdicts: Sequence[NodeVerdict]) -> None:
    print_table(
        ("node", "address", "verdict", "as of", "content", "rows", "log entries", "took"),
        (
            (
                one.id,
                one.address,
                one.verdict,
                one.index or None,
                one.content_hash[:12] or None,
                one.state_rows,
                one.log_entries,
                format_duration(one.duration_ms),
            )
            for one in verdicts
        ),
        empty="",
    )
    for one in verdicts:
        if not one.is_intact:
            click.echo(f"node {one.id} {_MEANINGS.get(one.verdict, one.verdict)}")
            if one.problem:
                click.echo(f"  {one.problem}")
    if all(one.is_intact for one in verdicts):
        click.echo("all nodes have the same state, and it is intact")
