"""Runs the workflow as a DAG of Airflow, with its Celery executor and its default timeouts.

Airflow keeps Celery's results in its own database, so only its broker's URL changes.
"""

import http.client
import json
import secrets
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import Any

from tests.celery_applications.application import CONCURRENCY, Application
from tests.celery_applications.workflow import STAGES, STEPS, Workflow
from tests.cluster.processes import free_ports
from tests.postgres import running_postgres
from tests.waiting import DEADLINE_S

_DAG = """
from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import DAG, cross_downstream

with DAG({name!r}, schedule=None, is_paused_upon_creation=False, default_args={{"retry_delay": 1}}):
    stages = [[BashOperator(**arguments) for arguments in stage] for stage in {stages!r}]
    for earlier, later in zip(stages, stages[1:]):
        cross_downstream(earlier, later)
"""


class Airflow(Application):
    name = "airflow"
    packages = (
        "apache-airflow==3.3.2",
        "apache-airflow-providers-celery==3.26.0",
        "celery[redis]==5.6.3",
        "psycopg[binary]",
        "psycopg2-binary",
        "asyncpg",
    )
    worker_command = ("airflow", "celery", "worker", "--skip-serve-logs", f"--concurrency={CONCURRENCY}")

    def start(self, url: str, workflows: Sequence[Workflow]) -> None:
        postgres = self.cleanup.enter_context(running_postgres())
        self._database = self.cleanup.enter_context(postgres.connect())
        (self._port,) = free_ports(1)
        self.variables |= {
            "AIRFLOW__CELERY__BROKER_URL": url,
            "AIRFLOW_HOME": str(self.directory),
            "AIRFLOW__API__BASE_URL": f"http://127.0.0.1:{self._port}",
            "AIRFLOW__API_AUTH__JWT_SECRET": secrets.token_hex(64),
            "AIRFLOW__CORE__EXECUTOR": "CeleryExecutor",
            "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
            "AIRFLOW__CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "true",
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": postgres.url("postgres"),
            # The default would ask a name server.
            "AIRFLOW__CORE__HOSTNAME_CALLABLE": "socket.gethostname",
            # These switch off all telemetry.
            "AIRFLOW__METRICS__OTEL_ON": "false",
            "AIRFLOW__METRICS__STATSD_ON": "false",
            "AIRFLOW__SENTRY__SENTRY_ON": "false",
            "AIRFLOW__TRACES__OTEL_ON": "false",
            "SCARF_ANALYTICS": "false",
        }
        (self.directory / "dags").mkdir()
        for workflow in workflows:
            (self.directory / "dags" / f"{workflow.name}.py").write_text(_dag(workflow))
        self.run_command("airflow", "db", "migrate")
        # The DAGs never change, so this replaces the DAG processor.
        self.run_command("airflow", "dags", "reserialize")
        self.start_service("api-server", "airflow", "api-server", "--host=127.0.0.1", f"--port={self._port}")
        self.start_service("scheduler", "airflow", "scheduler", "--skip-serve-logs")
        self.wait(self._is_healthy, "the API server and the scheduler run")

    def submit(self, workflow: Workflow) -> None:
        token = self._call("GET", "/auth/token")["access_token"]
        self._call("POST", f"/api/v2/dags/{workflow.name}/dagRuns", {"logical_date": None}, token)

    def succeeded_steps(self, workflow: Workflow) -> set[str]:
        return {step for step, state, _ in self._task_instances(workflow) if state == "success"}

    def has_ended(self, workflow: Workflow) -> bool:
        query = "SELECT 1 FROM dag_run WHERE dag_id = %s AND state IN ('success', 'failed')"
        return self._database.execute(query, [workflow.name]).fetchone() is not None

    def recover(self, workflow: Workflow) -> None:
        """Airflow ignores a redelivered task, and retries it after five minutes without a heartbeat. Skips those."""
        self.wait(
            lambda: self.worker_log().count("ignoring redelivered message") >= len(workflow.killed_steps),
            "the broker redelivers the killed tasks",
        )
        self._database.execute(
            "UPDATE task_instance SET last_heartbeat_at = last_heartbeat_at - interval '5 minutes'"
            " WHERE dag_id = %s AND state = 'running' AND try_number = 1",
            [workflow.name],
        )

    def problems(self, workflows: Sequence[Workflow]) -> Iterator[str]:
        for workflow in workflows:
            outcomes = {step: (state, tries) for step, state, tries in self._task_instances(workflow)}
            for step in STEPS:
                if outcomes[step] != ("success", workflow.expected_starts(step)):
                    yield "{}: the task instance {} is {} at try {}".format(workflow.name, step, *outcomes[step])

    def _task_instances(self, workflow: Workflow) -> list[tuple[str, str | None, int]]:
        query = "SELECT task_id, state, try_number FROM task_instance WHERE dag_id = %s"
        return self._database.execute(query, [workflow.name]).fetchall()

    def _is_healthy(self) -> bool:
        try:
            return bool(self._call("GET", "/api/v2/monitor/health")["scheduler"]["status"] == "healthy")
        except ConnectionRefusedError:
            return False

    def _call(self, method: str, path: str, body: object = None, token: str = "") -> Any:
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"} if token else {}
        with closing(http.client.HTTPConnection("127.0.0.1", self._port, timeout=DEADLINE_S)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            assert response.status < http.HTTPStatus.MULTIPLE_CHOICES, f"{method} {path}: {response.read()!r}"
            return json.load(response)


def _dag(workflow: Workflow) -> str:
    def arguments(step: str) -> dict[str, object]:
        return {"task_id": step, "bash_command": workflow.command(step), "retries": workflow.expected_starts(step) - 1}

    return _DAG.format(name=workflow.name, stages=[list(map(arguments, stage)) for stage in STAGES])
