"""A job with `hosts` expands into one job for each host."""

import pytest

from tests.unit.cli.apply.support import JOB, quietly, refusal


def test_each_host_gets_a_job_on_its_queue() -> None:
    jobs = quietly(f"x-all: &all [db1, 7]\n{JOB}    hosts: *all\n    labels: {{team: ops}}\n")
    assert [(job.name, job.queue, job.labels) for job in jobs] == [
        (f"{host}/a", host, {"team": "ops", "host": host, "declared-as": "a"}) for host in ("db1", "7")
    ]


def on_many_hosts(jobs: int, payload: str = "x") -> str:
    hosts = ", ".join(f"h{number}" for number in range(jobs))
    return f"{JOB}    hosts: [{hosts}]\n    payload: {payload}\n"


MISTAKES = {
    "5: jobs.a.hosts: needs at least one host": JOB + "    hosts: []\n",
    "5: jobs.a.hosts: must be a list": JOB + "    hosts: db1\n",
    "7: jobs.a.hosts[1]: db1 is already in the list": JOB + "    hosts:\n    - db1\n    - db1\n",
    "5: jobs.a.hosts[0]: 'DB1' cannot be the name of a host's queue": JOB + "    hosts: [DB1]\n",
    "6: jobs.a.queue: cannot be combined with hosts": JOB + "    hosts: [db1]\n    queue: q\n",
    "6: jobs.a.labels.host: is set by hosts": JOB + "    hosts: [db1]\n    labels: {host: x}\n",
    "6: jobs.\"db1/a\": the job 'db1/a' is already defined in": JOB
    + "    hosts: [db1]\n  db1/a: {handler: h, every: 5m}\n",
    "7: jobs.a: is already defined in": f"{JOB}---\n{JOB}    hosts: [db1]\n",
    "1: workflows.w.nodes.a.hosts: a step runs on one": "workflows: {w: {nodes: {a: {handler: h, hosts: [db1]}}}}",
    "5: jobs.a.hosts: with a job for each host, there are more than 16 MiB": on_many_hosts(1_000, "x" * 20_000),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_an_odd_declaration_is_refused_with_its_line(message: str) -> None:
    assert refusal(MISTAKES[message]).startswith(message)


def test_the_expansion_counts_towards_the_limit_on_resources(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.cli.apply.manifest.APPLY_MAX_RESOURCES", 10)
    assert len(quietly(on_many_hosts(10))) == 10
    assert "more than 10 resources" in refusal(on_many_hosts(11))
