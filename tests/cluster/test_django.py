"""`manage.py raftsched_worker` against real PostgreSQL: its connections, and a restart of the database."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from raftsched.client import AttemptOutcome, JobFailed, JobSpec, JobState, RetryPolicy, SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT, Process
from tests.cluster.shops import django_environment, started
from tests.postgres import Postgres
from tests.shop import MANAGE
from tests.shop.roles import enforce_roles
from tests.waiting import DEADLINE_S, until

ONCE = RetryPolicy(max_attempts=1)
DATABASE = "django_worker"
# Ten handler threads, ten concurrent coroutines, the outbox relay and one handler process each have a connection.
MAX_CONNECTIONS = 10 + 10 + 1 + 1
WRONG_DATABASES = {"wrong-name": {"NAME": "misspelt"}, "wrong-user": {"USER": "misspelt"}}


@dataclass
class Shop:
    postgres: Postgres
    client: SyncClient
    worker: Process
    environment: dict[str, str]

    def send(self, handler: str, count: int, seconds: float, queue: str = "default") -> list[int]:
        """Creates `count` jobs with a single attempt each, and returns their ids."""
        payloads = ({"note": f"{handler}-{number}", "seconds": seconds} for number in range(count))
        return list(self.client.create_many(JobSpec(handler, payload=one, retry=ONCE, queue=queue) for one in payloads))

    def connections(self) -> int:
        self.worker.require_alive()
        with self.postgres.connect() as connection:
            count = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s"
            return connection.execute(count, [DATABASE]).fetchone()[0]

    def have_succeeded(self, job_ids: list[int]) -> bool:
        states = {job.state for job in self.client.list(page_size=1000) if job.id in job_ids}
        assert JobState.DEAD_LETTER not in states, [dead.execution.error for dead in self.client.dead_letters()]
        return states == {JobState.SUCCEEDED}


@pytest.fixture(scope="module")
def shop(postgres: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """A Django worker with the hardest settings: persistent connections, and no health checks by Django.

    Roles are enforced. The worker has a worker's token, and its relay and the other processes have an editor's.
    """
    with postgres.connect() as connection:
        connection.execute(f"CREATE DATABASE {DATABASE}")
    cluster = Cluster(tmp_path_factory.mktemp("django") / "cluster", nodes=1, session_ttl_ms=30_000)
    try:
        cluster.start()
        environment = django_environment(postgres, DATABASE, cluster, {"CONN_MAX_AGE": None}, OUTBOX=True)
        with postgres.connect(DATABASE) as connection:
            connection.execute("INSERT INTO shop_order (note) VALUES ('first')")
        tokens = enforce_roles(addresses := list(cluster.addresses.values()))
        workers_own = {
            "RAFTSCHED_TOKEN": tokens.worker,
            "SHOP_EDITOR_TOKEN": tokens.editor,
            "SHOP_MORE_DATABASES": json.dumps(WRONG_DATABASES),
        }
        worker = started(cluster, "shop", [*MANAGE, "raftsched_worker", "--name", "shop"], environment | workers_own)
        with SyncClient(addresses, token=tokens.admin) as client:
            until(lambda: worker.require_alive() or client.status().workers, "the worker has a session")
            yield Shop(postgres, client, worker, environment | {"RAFTSCHED_TOKEN": tokens.editor})
        assert worker.terminate() == 0, worker.tail()
    finally:
        cluster.close()


def test_300_jobs_leave_connections_free_for_others(shop: Shop) -> None:
    job_ids = shop.send("work", 270, 0.05) + shop.send("work-on-loop", 30, 0.05)
    seen = []
    until(lambda: seen.append(shop.connections()) or shop.have_succeeded(job_ids), "all jobs succeed", every_s=0.2)
    assert 5 <= max(seen) <= MAX_CONNECTIONS
    until(lambda: shop.connections() <= 10 + 1, "only threads that may and the relay keep connections")


def test_a_restart_of_the_database_makes_no_dead_letter(shop: Shop) -> None:
    shop.client.wait_result(shop.send("work-in-process", 1, 0, "heavy")[0], DEADLINE_S)
    with shop.postgres.connect(DATABASE) as blocker:
        # A prepared transaction keeps its lock through the stop, so no job slips through as the connections end.
        blocker.execute("BEGIN; LOCK shop_order IN EXCLUSIVE MODE; PREPARE TRANSACTION 'blocker'")
        cut_off = (
            shop.send("work", 3, 0) + shop.send("work-on-loop", 3, 0) + shop.send("work-in-process", 1, 0, "heavy")
        )
        waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted"
        until(lambda: blocker.execute(waiting).fetchone()[0] == len(cut_off), "the jobs are within their queries")
        shop.postgres.stop()
        blocker.close()
    try:
        refused = shop.send("work", 10, 0) + shop.send("work-on-loop", 3, 0)

        def was_snoozed_twice(job_id: int) -> bool:
            execution_id = shop.client.get(job_id).last_execution_id
            attempts = shop.client.get_execution(execution_id).attempts if execution_id else ()
            assert not [attempt.error for attempt in attempts if attempt.outcome is AttemptOutcome.FAILED]
            return sum(attempt.outcome is AttemptOutcome.SNOOZED for attempt in attempts) >= 2

        until(lambda: all(map(was_snoozed_twice, cut_off + refused)), "the jobs wait for the database", every_s=0.2)
    finally:
        shop.postgres.start()
        with shop.postgres.connect(DATABASE) as blocker:
            blocker.execute("ROLLBACK PREPARED 'blocker'")
    until(lambda: shop.have_succeeded(cut_off + refused), "all jobs succeed", every_s=0.2)


def test_a_connection_that_died_between_jobs_costs_no_attempt(shop: Shop) -> None:
    warm = shop.send("work", 20, 0.05)
    until(lambda: shop.have_succeeded(warm), "threads keep connections")
    with shop.postgres.connect() as connection:
        connection.execute(
            "SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE datname = %s", [DATABASE]
        )
    for job_id in shop.send("work", 20, 0):
        shop.client.wait_result(job_id, DEADLINE_S)
        assert len(shop.client.get_execution(shop.client.get(job_id).last_execution_id).attempts) == 1


@pytest.mark.parametrize(
    "statement",
    [
        "DO $$ BEGIN RAISE query_canceled; END $$",
        "SELECT pg_terminate_backend(pg_backend_pid())",
    ],
    ids=["a timeout", "its own connection ended"],
)
def test_a_job_that_is_at_fault_still_fails(shop: Shop, statement: str) -> None:
    job = shop.client.create("query", payload={"statement": statement}, retry=ONCE)
    with pytest.raises(JobFailed, match="OperationalError"):
        shop.client.wait_result(job, DEADLINE_S)


@pytest.mark.parametrize("database", WRONG_DATABASES)
def test_a_wrong_setting_is_no_outage(shop: Shop, database: str) -> None:
    job = shop.client.create("query", payload={"statement": "SELECT 1", "database": database}, retry=ONCE)
    with pytest.raises(JobFailed, match='"misspelt" does not exist'):
        shop.client.wait_result(job, DEADLINE_S)


def test_the_worker_relays_and_runs_a_task_of_django(shop: Shop) -> None:
    script = (
        "from tests.shop.tasks import succeed_at; from tests.waiting import until; import json\n"
        "sent = succeed_at.using(queue_name='mail').enqueue(2)\n"
        "until(lambda: sent.refresh() or sent.is_finished)\n"
        "print(json.dumps([sent.status, sent.worker_ids, sent.return_value['errors']]))"
    )
    command = [*MANAGE, "shell", "--no-imports", "--command", script]
    environment = {**os.environ, **shop.environment}
    printed = subprocess.check_output(command, cwd=ROOT, env=environment, timeout=2 * DEADLINE_S)
    assert json.loads(printed) == ["SUCCESSFUL", ["shop", "shop"], 1]
