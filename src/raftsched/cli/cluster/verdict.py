"""Fetches and prints the verdict on the cluster's health, for `raftsched cluster status`."""

from collections.abc import Iterator, Sequence

from raftsched.cli.printing.output import local_time
from raftsched.client import ClusterHealth, HealthProblem, NodeTooOld, SyncClient, Verdict
from raftsched.client.errors import RaftschedError


def ask_health(client: SyncClient, addresses: Sequence[str]) -> ClusterHealth:
    """The verdict of the first of these nodes that gives one."""
    reason = "No member answers."
    for address in addresses:
        try:
            return client.health(address)
        except NodeTooOld:
            reason = "Only nodes of release 0.3.0 or later judge the work."
        except RaftschedError as error:
            reason = f"The node at {address} gave no verdict: {error.message}"
    return ClusterHealth(verdict=Verdict.UNKNOWN, summary=reason, problems=())


def health_facts(health: ClusterHealth) -> Iterator[tuple[str, str]]:
    yield "verdict", f"{health.verdict}: {health.summary}"
    for problem in health.problems:
        yield "PROBLEM", "\n".join(filter(None, _lines(problem)))


def _lines(problem: HealthProblem) -> Iterator[str]:
    yield problem.summary
    if problem.since_time:
        since = local_time(problem.since_time.replace(microsecond=0))
        yield f"since: {since}{' or earlier' if problem.may_be_older else ''}"
    yield problem.error and f"error: {problem.error}"
    yield f"next: {problem.next_step}"
    yield problem.command and f"  {problem.command}"
