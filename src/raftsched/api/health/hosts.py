"""Finds the health problems about hosts: those that cannot run their jobs, and commands with an error in a success."""

from collections.abc import Sequence

from raftsched.api.alerts.details import read_details
from raftsched.api.explain.context import command_with_name
from raftsched.api.health.problems import first_few, problem
from raftsched.model.alerts import ms_of
from raftsched.model.error_patterns import TROUBLE, warning_line, without_values
from raftsched.model.phrases import hosts_phrase
from raftsched.state.queries.hosts import Host
from raftsched.store.environment import View
from raftsched.store.jobs.shell_commands import command_of_job
from raftsched.v1.alert_pb2 import Alert
from raftsched.v1.cluster_pb2 import HealthProblem


def host_problems(hosts: Sequence[Host]) -> list[HealthProblem]:
    command = hosts_command(hosts[-1].namespace) if hosts else ""
    return first_few(hosts, _describe_host, "hosts that cannot run their jobs", command)


def hosts_command(namespace: str) -> str:
    return "hosts --host-jobs" + ("" if namespace == "default" else f" --namespace {namespace}")


def _describe_host(host: Host) -> HealthProblem:
    next_step = "Start its worker. If the host is gone for good, remove its jobs, or pause its queue."
    command = command_with_name(f"{hosts_command(host.namespace)} --host", host.name)
    return problem("NO_WORKER", host.problem, next_step, command, queue=host.name, handler=host.handler)


def standard_error_problems(view: View, warnings: Sequence[Alert]) -> list[HealthProblem]:
    """Returns a problem for each command and cause among the open alerts STANDARD_ERROR.

    Those that sound like errors come first, and otherwise the newest.
    """
    alike: dict[tuple[str, str, str], list[Alert]] = {}
    for alert in sorted(warnings, key=lambda alert: (not TROUBLE.search(alert.error), -alert.id)):
        command = command_of_job(view, alert.job_id)
        alike.setdefault((alert.namespace, command, without_values(warning_line(alert.error))), []).append(alert)

    def describe(case: tuple[str, str, str]) -> HealthProblem:
        newest, hosts = alike[case][0], hosts_phrase([alert.queue for alert in alike[case]])
        masked = read_details(view, newest)
        return problem(
            "STANDARD_ERROR",
            f"A command has written to standard error on {hosts}, although it has succeeded: {masked.command}",
            "Read its output, and fix the cause. Remove a harmless warning at its source, as `curl -sS` does.",
            f"execution get {newest.execution_id}",
            since_ms=min(ms_of(alert.raise_time) for alert in alike[case]),
            severe=False,
            queue=newest.queue,
            handler=newest.handler,
            job_id=newest.job_id,
            execution_id=newest.execution_id,
            error=warning_line(masked.error),
        )

    return first_few([*alike], describe, "commands that have written to standard error", "alert list")
