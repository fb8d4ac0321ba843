"""`raftsched worker --check-flows` and its Django form, against a real node that enforces roles."""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftsched.client import AccessMode, App, Context, JobSpec, Role, SyncClient
from tests.unit.cli.conftest import CommandLine
from tests.unit.nodes import single_node
from tests.waiting import DEADLINE_S, until

FLOWS = 40
SHOP = """
import os, subprocess, sys, time
from raftsched import App, current_context
{app}

def boom() -> int:
    raise SystemExit("a step was called")

@app.task(name="shop.nightly", cron="0 3 * * *", time_zone="UTC")
def nightly() -> None: ...

@app.task(name="shop.order", process={process})
{kind} order(number: int) -> None:
    ctx = current_context()
    print("a line of the handler")
    {first}
    ctx.step("charge", boom)
    ctx.wait(signal="paid")
"""
SETTINGS = """
INSTALLED_APPS = ["raftsched.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
RAFTSCHED = {"NAMESPACE": "shop", "OUTBOX": True}
"""
SENDS = 'nightly.using(request_id="new").send()'
Check = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """The variables of a viewer of the namespace "shop", in which flows wait."""
    with single_node(tmp_path_factory.mktemp("cluster")) as cluster:
        nodes = [cluster.addresses[1]]
        app = App(nodes, namespace="shop", queues=["default", "moving"])

        @app.handler("shop.order")
        def order(ctx: Context) -> None:
            ctx.step("charge", int, "1")
            ctx.wait(signal="paid")

        with SyncClient(nodes, "shop") as client:
            client.create_many([JobSpec("shop.order", payload={"number": number}) for number in range(FLOWS)])
            client.create("shop.order", payload={"number": 0}, queue="moving")
            (worker := threading.Thread(target=app.run)).start()
            try:
                until(lambda: sum(bool(one.waiting) for one in client.find_executions()) > FLOWS, "all flows wait")
            finally:
                app.stop()
                worker.join()
            admin = client.create_token("admin", Role.ADMIN).token
            viewer = client.create_token("ci", Role.VIEWER, namespace="shop").token
        with SyncClient(nodes, token=admin) as client:
            client.set_access_mode(AccessMode.ENFORCE)
        yield {"RAFTSCHED_NODES": nodes[0], "RAFTSCHED_TOKEN": viewer, "ADMIN_TOKEN": admin}


@pytest.fixture
def check(environment: dict[str, str], tmp_path: Path) -> Check:
    def check(
        first: str,
        *options: str,
        queue: str = "default",
        kind: str = "def",
        process: bool = False,
        django: bool = False,
    ) -> subprocess.CompletedProcess[str]:
        app = "from raftsched.django import app" if django else "app = App()"
        (tmp_path / "shop").mkdir(exist_ok=True)
        (tmp_path / "shop" / "tasks.py").write_text(SHOP.format(app=app, first=first, kind=kind, process=process))
        (tmp_path / "settings.py").write_text(SETTINGS)
        command = (
            ["django", "raftsched_worker", "--settings=settings"]
            if django
            else ["raftsched", "worker", "shop.tasks:app"]
        )
        queues = [f"--queue={queue}"] if queue else []
        return subprocess.run(
            [sys.executable, "-B", "-m", *command, "--check-flows", *queues, *options],
            cwd=tmp_path,
            env=os.environ | environment,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )

    return check


@pytest.mark.suite("long")
@pytest.mark.parametrize("variant", [{}, {"process": True}, {"django": True}], ids=str)
def test_a_viewer_checks_code_that_keeps_to_the_journals(check: Check, variant: dict[str, bool]) -> None:
    ended = check(SENDS, **variant)
    summary = "40 flows in default: 40 passed, 0 would fail, 0 could not be checked\n"
    assert (ended.stdout, ended.returncode) == (summary, 0), ended.stderr
    assert ended.stderr.count("a line of the handler") == FLOWS


@pytest.mark.suite("long")
def test_failures_are_grouped_and_named(check: Check) -> None:
    first = 'ctx.step("audit", boom) if number else 1 / 0'
    ended = check(first, "--json")
    result = json.loads(ended.stdout)
    assert (ended.returncode, result["flows"]) == (1, FLOWS)
    mismatch, division = result["problems"]
    assert (mismatch["handler"], mismatch["would_fail"], len(set(mismatch["job_ids"]))) == ("shop.order", True, 39)
    assert "JournalMismatch" in mismatch["error"]

    text = check(first).stdout
    assert "1 flow of shop.order would fail:\n  ZeroDivisionError" in text
    assert f"  - job {division['job_ids'][0]}, execution {division['execution_ids'][0]}\n" in text
    assert "  - 19 more, which --json lists\n" in text
    assert check(first, "--handler", "mail.*").stdout.startswith("0 flows")


@pytest.mark.suite("long")
def test_a_flow_that_ends_during_its_check_is_left_out(check: Check) -> None:
    assert "could not be checked:\n  The flow stays in the queue moving" in check("pass", queue="").stdout
    assert check("1 / 0", queue="moving").returncode == 1
    command = '[sys.executable, "-m", "raftsched", "job", "cancel", str(ctx.job_id)]'
    variables = 'os.environ | dict(RAFTSCHED_TOKEN=os.environ["ADMIN_TOKEN"])'
    ended = check(f"subprocess.run({command}, env={variables}, stdout=2); 1 / 0", queue="moving")
    assert (ended.returncode, ended.stdout.startswith("0 flows in moving")) == (0, True)


@pytest.mark.suite("long")
def test_a_handler_that_hangs_ends_the_check_with_an_error(check: Check) -> None:
    ended = check("time.sleep(3600)", "--stuck-after=500ms")
    assert (ended.returncode, ended.stdout.endswith("40 could not be checked\n")) == (1, True)
    ended = check("time.sleep(3600)", "--stuck-after=500ms", kind="async def")
    assert (ended.returncode, "in order" in ended.stderr) == (1, True)


@pytest.mark.parametrize(
    "arguments",
    [("--shell", "--check-flows"), ("shop:app", "--check-flows", "--register-schedules"), ("shop:app", "--json")],
)
def test_odd_combinations_are_refused(cli: CommandLine, arguments: tuple[str, ...]) -> None:
    result = cli.run("worker", *arguments)
    assert (result.exit_code, "--check-flows" in result.stderr) == (2, True)
