"""`raftsched cluster status`, and the `cluster` command group.

The command asks every node for its own status, because a single node's view may be stale. Cluster-wide facts come from
the best-informed node: the leader, or else the one that has applied the most entries. One node is also asked for the
health verdict, its assessment of the whole cluster, including the jobs.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import click
import grpc

from raftsched.cli.cluster.node_reports import NODE_TIMEOUT_S, NodeReport, ask_nodes
from raftsched.cli.cluster.protection import best_assessor, print_ports, protection_facts
from raftsched.cli.connection import Connection
from raftsched.cli.printing.exit_codes import EXIT_CODES_HELP, UNAVAILABLE
from raftsched.cli.printing.output import local_time, print_facts, print_json, print_table, to_json_value
from raftsched.cli.printing.watching import connects_and_watches
from raftsched.client import (
    Alarm,
    AlarmKind,
    ClusterHealth,
    ClusterStatus,
    HealthProblem,
    Kept,
    NodeHealth,
    NodeRole,
    SyncClient,
    Verdict,
    WorkerStatus,
)
from raftsched.client.enums.health import HealthProblemKind
from raftsched.client.errors import RaftschedError

# These status fields describe the responding node rather than the cluster.
_NODE_FIELDS = {
    "node",
    "nodes",
    "health",
    "applied_index",
    "commit_index",
    "first_log_index",
    "state_digest",
    "version",
    "highest_level",
    "waits_for",
}


@click.group("cluster", epilog=EXIT_CODES_HELP)
def cluster() -> None:
    """Inspect, resize, verify and back up the cluster."""


@cluster.command("status", epilog=EXIT_CODES_HELP)
@connects_and_watches
def status(connection: Connection) -> None:
    """Show the cluster's problems, protection, nodes and workers.

    Each node reports its own state. The exit code is 1 if a node is down or not SERVING, or if the link between two
    nodes is poor. It is 5 if no node responds or the cluster has no quorum. Problems with the workload, such as failing
    jobs, and warnings do not affect the exit code.

    If the cluster is reachable only through a forwarded port, the other nodes count as healthy while the responding
    node is connected to them.

    \b
    Examples:
      raftsched cluster status
      raftsched cluster status --node 10.0.0.2:7100 --json
    """
    with connection.client() as client:
        first = client.status()
        reports = ask_nodes(first, connection)
    # Cluster-wide facts come from the best-informed node that responded.
    best = max((one.status for one in reports if one.status), key=_freshness, default=first)
    best = _with_newest_level(best, reports)
    assessor = best_assessor([*(one.status for one in reports if one.status), first])
    best = replace(best, protection=assessor.protection)
    unhealthy = [one.id for one in reports if one.is_unhealthy]
    health = _health(reports, unhealthy, connection.credentials())
    if connection.as_json:
        of_cluster = _cluster_document(best) | {
            "alarms": to_json_value(_alarms(best, reports)),
            "warnings": [*_node_warnings(reports), *_split_warnings(assessor)[1]],
            "verdict": health.verdict,
            "summary": health.summary,
            "problems": to_json_value(health.problems),
            "storage": to_json_value(health.storage),
        }
        print_json({"cluster": of_cluster, "nodes": [_node_document(one) for one in reports]})
    else:
        _print_status(best, reports, health)
    if not best.has_quorum:
        raise SystemExit(UNAVAILABLE)
    if unhealthy or any(problem.kind == HealthProblemKind.LINK for problem in health.problems):
        raise SystemExit(1)


def _health(
    reports: list[NodeReport], unhealthy: list[int], credentials: grpc.ChannelCredentials | None
) -> ClusterHealth:
    """Fetches the health verdict from one node, preferring those that serve, and among them the best-informed.

    `unhealthy` has the ids of the nodes that this command found down or not serving. The node that gives the verdict
    may not have noticed them yet, so if there are any, HEALTHY becomes UNKNOWN.
    """
    ranks = {
        one.dial_address: (one.id not in unhealthy, _freshness(one.status)) for one in reports if one.status is not None
    }
    with SyncClient([one.dial_address for one in reports], timeout_s=NODE_TIMEOUT_S, credentials=credentials) as client:
        health = _first_verdict(client, sorted(ranks, key=ranks.__getitem__, reverse=True))
    if unhealthy and health.verdict == Verdict.HEALTHY:
        return replace(health, verdict=Verdict.UNKNOWN, summary=f"The jobs are healthy, but check node {unhealthy[0]}.")
    return health


def _first_verdict(client: SyncClient, addresses: Sequence[str]) -> ClusterHealth:
    """Returns the health verdict of the first node that gives one, or UNKNOWN with the reason."""
    reason = "No member responds."
    for address in addresses:
        try:
            return client.health(address)
        except RaftschedError as error:
            reason = f"The node at {address} gave no verdict: {error.message}"
    return ClusterHealth(verdict=Verdict.UNKNOWN, summary=reason, problems=())


def _freshness(status: ClusterStatus) -> tuple[bool, bool, int]:
    # This sort key prefers the leader, because only the leader knows the other nodes' replication progress.
    return status.has_quorum, status.leader == status.node, status.applied_index


def _with_newest_level(best: ClusterStatus, reports: list[NodeReport]) -> ClusterStatus:
    """Returns `best` with the cluster level, and what blocks its upgrade, as the nodes of the newest release report
    them.

    During a rolling upgrade, a leader of the previous release does not know that there is a higher level.
    """
    statuses = [best, *(one.status for one in reports if one.status and one.status.has_quorum)]
    newest = max(statuses, key=lambda status: (status.level, status.highest_level, _freshness(status)))
    behind = (alarm for status in statuses for alarm in status.alarms if alarm.kind == AlarmKind.NODE_BEHIND)
    alarms = tuple(dict.fromkeys([*best.alarms, *behind]))
    return replace(best, level=newest.level, level_held_back_by=newest.level_held_back_by, alarms=alarms)


def _alarms(best: ClusterStatus, reports: list[NodeReport]) -> list[Alarm]:
    """Returns the cluster-wide alarms once, followed by each node's own disk alarms."""
    own = [alarm for one in reports if one.status for alarm in one.status.alarms if alarm.kind == AlarmKind.DISK]
    return [*(alarm for alarm in best.alarms if alarm.kind != AlarmKind.DISK), *own]


def _split_warnings(status: ClusterStatus) -> tuple[list[str], list[str]]:
    """Returns the warnings about the node itself, and those that restate the gaps in the cluster's protection."""
    gaps = tuple(gap.summary for gap in status.protection.gaps) if status.protection else ()
    own = [warning for warning in status.warnings if not warning.startswith(gaps)]
    return own, [warning for warning in status.warnings if warning not in own]


def _node_warnings(reports: list[NodeReport]) -> list[str]:
    """A warning that several nodes give, such as one about their settings, appears once."""
    return [*dict.fromkeys(warning for one in reports if one.status for warning in _split_warnings(one.status)[0])]


def _cluster_document(best: ClusterStatus) -> dict[str, Any]:
    of_cluster: dict[str, Any] = to_json_value(best)
    return {key: value for key, value in of_cluster.items() if key not in _NODE_FIELDS}


def _node_document(one: NodeReport) -> dict[str, Any]:
    return {"id": one.id, "address": one.address, "error": one.error, "status": to_json_value(one.status)}


def _print_status(best: ClusterStatus, reports: list[NodeReport], health: ClusterHealth) -> None:
    clock = best.replicated_clock
    due = best.oldest_due_time
    behind = clock - due if clock and due and due < clock else None
    print_facts(
        [
            ("cluster", best.cluster_id),
            *_health_facts(health),
            ("leader", f"node {best.leader}, term {best.term}" if best.leader else "none"),
            ("quorum", _quorum_text(best)),
            ("level", best.level),
            *(("upgrade blocked", obstacle) for obstacle in best.level_held_back_by),
            *((f"HTTP of node {one.id}", one.http_url) for one in best.nodes if one.http_url),
            ("jobs", best.jobs),
            ("executions", best.executions),
            ("dead letters", best.dead_letters),
            ("oldest due", due),
            ("behind by", behind),
            ("clock ahead by", best.clock_ahead),
            ("clock set back at", best.clock_set_back_time),
            ("clock set back by", best.clock_set_back_by),
            ("tz database", best.time_zone_database),
            ("other records", best.kept and _record_counts(best.kept)),
            *protection_facts(best.protection),
            *(("WARNING", warning) for warning in _node_warnings(reports)),
            *(("ALARM", alarm.message) for alarm in _alarms(best, reports)),
        ]
    )
    print_table(
        ("node", "address", "role", "health", "applied", "committed", "log from", "digest", "version", "level"),
        (_node_row(one) for one in reports),
        empty="",
        title="\nnodes",
    )
    print_ports(best.protection, (one.id for one in reports))
    if best.queues:
        rows = ((one.name, one.ready, one.workers) for one in best.queues)
        print_table(("queue", "ready", "workers"), rows, empty="", title="\nqueues")
    if best.workers:
        print_table(
            ("session", "worker", "queues", "leased", "expires in"),
            (
                (
                    one.session,
                    one.name + _worker_remark(one),
                    one.queues,
                    one.leased,
                    _until(one.expire_time, clock),
                )
                for one in best.workers
            ),
            empty="",
            title="\nworkers",
        )


def _health_facts(health: ClusterHealth) -> Iterator[tuple[str, str]]:
    yield "verdict", f"{health.verdict}: {health.summary}"
    for problem in health.problems:
        yield "PROBLEM", "\n".join(filter(None, _problem_lines(problem)))
    if health.storage:
        yield "storage", health.storage.summary.replace(". ", ".\n")


def _problem_lines(problem: HealthProblem) -> Iterator[str]:
    yield problem.summary
    if problem.since_time:
        since = local_time(problem.since_time.replace(microsecond=0))
        yield f"since: {since}{' or earlier' if problem.may_be_older else ''}"
    yield problem.error and f"error: {problem.error}"
    yield f"next: {problem.next_step}"
    yield problem.command and f"  {problem.command}"


def _quorum_text(best: ClusterStatus) -> str:
    if best.health == NodeHealth.NOT_A_MEMBER:
        # A removed node's view of the other nodes has not been updated since its removal.
        return (
            f"unknown: node {best.node} is not a member (removed, or not added yet) and reaches no member; ask "
            "another node"
        )
    return "yes" if best.has_quorum else "NO: nothing can be registered or run; see the nodes' logs"


def _record_counts(kept: Kept) -> str:
    return (
        f"{kept.skipped_ranges} skipped ranges, {kept.attempts} attempts, {kept.request_ids} request ids,"
        f" {kept.dedup_keys} dedup keys, {kept.sessions} sessions"
    )


def _node_row(one: NodeReport) -> tuple[Any, ...]:
    if one.status is None:
        return (one.id, one.address, None, one.error, None, None, None, None, None, None)
    own = one.status
    digest = own.state_digest[:12]
    return (
        one.id,
        one.address,
        _role(own),
        own.health,
        own.applied_index,
        own.commit_index,
        own.first_log_index,
        digest,
        own.version,
        own.level if own.level == own.highest_level else f"{own.level} of {own.highest_level}",
    )


def _role(own: ClusterStatus) -> str:
    if own.health == NodeHealth.NOT_A_MEMBER:
        return "none"
    if own.leader == own.node:
        return "leader"
    is_learner = any(node.id == own.node and node.role == NodeRole.LEARNER for node in own.nodes)
    return "learner" if is_learner else "follower"


def _worker_remark(worker: WorkerStatus) -> str:
    states = {"absent": worker.absent_since, "draining": worker.draining, "ejected": worker.ejected_handlers}
    return next((f" ({state})" for state, holds in states.items() if holds), "")


def _until(moment: datetime | None, clock: datetime | None) -> str | None:
    if moment is None:
        return None
    seconds = (moment - (clock or datetime.now(UTC))).total_seconds()
    return f"{seconds:.1f} s" if seconds >= 0 else "overdue"
