"""A job that names no retry policy is stored with the same settings, whichever way it has come in."""

import asyncio
import json
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import sqlalchemy as sql

from raftsched.client import LONG_RETRY, App, Context, JobSpec, Node, SyncClient
from raftsched.outbox.sqlalchemy import Outbox
from tests.cluster.harness import Cluster
from tests.conformance.rules import rule
from tests.conformance.running import output
from tests.waiting import DEADLINE_S, eventually

YEARLY = "0 0 1 1 *"
# The priority is left out, because `django.tasks` has its default in the middle of the range.
SETTINGS = "retry", "queue", "run_timeout", "start_deadline", "at_most_once", "fifo", "retention"

DJANGO = """
import django
from django.conf import settings

settings.configure(
    INSTALLED_APPS=["raftsched.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    TASKS={"default": {"BACKEND": "raftsched.django.backend.RaftschedBackend"}},
)
django.setup()
from raftsched.django import app

if django.VERSION >= (6, 0):
    from django.tasks import task
else:
    from django_tasks import task


@task
def of_the_framework(): ...


app.task(name="echo")(lambda: None).using(job_name="Django").send()
of_the_framework.enqueue()
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path / "cluster", nodes=1).running() as cluster:
        yield cluster


def send_by_python(client: SyncClient, address: str) -> None:
    client.create("echo", name="Client")
    client.create_many([JobSpec("echo", name="batch")])
    client.apply([JobSpec("echo", name="Client.apply", cron=YEARLY)])
    client.create_workflow([Node("step", JobSpec("echo", name="workflow"))])
    task = App([address]).task(name="echo")(lambda: None)
    task.using(job_name="App").send()
    task.recurring("named schedule", cron=YEARLY).schedule()
    engine, metadata = sql.create_engine("sqlite://", poolclass=sql.StaticPool), sql.MetaData()
    outbox = Outbox(metadata)
    try:
        metadata.create_all(engine)
        with engine.begin() as connection:
            outbox.add(connection, JobSpec("echo", name="outbox"))
        outbox.relay(engine, client).hand_over()
    finally:
        engine.dispose()


def send_by_rest(url: str) -> None:
    body = json.dumps({"handler": "echo", "name": "REST", "type": "recurring", "cron_expr": YEARLY}).encode()
    request = urllib.request.Request(f"{url}/api/jobs", body, {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=DEADLINE_S).close()


@rule("C29")
@pytest.mark.cluster
async def test_every_way_in_stores_the_same_settings(
    programs: dict[str, list[str]], cluster: Cluster, tmp_path: Path
) -> None:
    address, command_line = cluster.addresses[1], [sys.executable, "-m", "raftsched.cli.main"]
    (file := tmp_path / "jobs.toml").write_text(f'[jobs.apply]\nhandler = "echo"\ncron = "{YEARLY}"\n')
    commands = [
        *([*command, "create", language, str(int(DEADLINE_S * 1000))] for language, command in programs.items()),
        [*command_line, "job", "create", "echo", "--name", "command line"],
        [*command_line, "apply", str(file)],
        [sys.executable, "-c", DJANGO],
    ]
    for command in commands:
        await output(command, [address])
    await asyncio.to_thread(send_by_rest, cluster.http_url(1))

    app = App([address], queues=["flows"], application="ways")
    app.task(name="declared", cron=YEARLY, queue="default")(lambda: None)

    @app.handler("parent")
    def parent(context: Context) -> None:
        context.spawn([JobSpec("child")])

    with SyncClient([address]) as client:
        await asyncio.to_thread(send_by_python, client, address)
        flow = client.create("parent", queue="flows")
        serving = asyncio.create_task(app.serve())
        try:
            await eventually(
                lambda: {"child", "declared"} <= {job.handler for job in client.list(linearizable=True)}, "all jobs"
            )
        finally:
            app.stop()
            await serving
        jobs = {job.name or job.handler: job for job in client.list(linearizable=True) if job.id != flow.id}

    assert len(jobs) == len(programs) + 14, sorted(jobs)
    stored = {way: [getattr(job, name) for name in SETTINGS] for way, job in jobs.items()}
    assert stored == dict.fromkeys(stored, stored["Client"])
    assert jobs["Client"].retry == LONG_RETRY
