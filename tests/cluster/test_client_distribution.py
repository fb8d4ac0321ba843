"""raftsched-client as users install it: alone at its lowest versions, from each kind of source, and with the server."""

import json
import os
import shutil
import subprocess
import sys
import threading
import tomllib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftsched.client import SyncClient
from tests.cluster.harness import Cluster
from tests.programs import require_program
from tests.released.releases import ROOT, install, lowest, output_of, pip_of
from tests.waiting import until

CLIENT = ROOT / "clients" / "python"
PROJECT = tomllib.loads((CLIENT / "pyproject.toml").read_text())["project"]
VERSION = PROJECT["version"]
MAX_PACKAGES = 15
UV_PIP = (sys.executable, "-m", "uv", "pip")

MAIL = """
from raftsched import Worker

app = Worker()

@app.task
def in_thread(name: str) -> str:
    return f"thread:{name}"

@app.task
async def on_loop(name: str) -> str:
    return f"loop:{name}"

@app.task(process=True)
def in_process(name: str) -> str:
    return f"process:{name}"
"""
SEND_MAIL = (
    "import mail; print(*(t.send('Ada').result(timeout=60) for t in (mail.in_thread, mail.on_loop, mail.in_process)))"
)

SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["raftsched.django", "shop"]
DATABASES = {
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "OPTIONS": {"transaction_mode": "IMMEDIATE"}}
}
RAFTSCHED = {"OUTBOX": True}
"""
SHOP_TASKS = """
from raftsched.django import app

@app.task
def ship(order: int) -> str:
    return f"shipped {order}"
"""
SEND_IN_TRANSACTION = """
import django
django.setup()
from django.core.management import call_command
from django.db import connection, transaction
from shop.tasks import ship

call_command("migrate", verbosity=0)
with transaction.atomic():
    ship.send(4711)
with connection.cursor() as cursor:
    print(cursor.execute("SELECT count(*) FROM raftsched_outbox").fetchone()[0])
"""


@dataclass(frozen=True)
class Application:
    """A project's directory, with a virtual environment in `venv`."""

    directory: Path
    nodes: str = ""

    @property
    def venv(self) -> Path:
        return self.directory / "venv"

    def add(self, *wanted: object) -> None:
        output_of(*UV_PIP, "install", "--python", self.venv, *wanted)

    def _start(self, program: str, *arguments: str) -> subprocess.Popen[str]:
        variables = {"RAFTSCHED_NODES": self.nodes, "DJANGO_SETTINGS_MODULE": "settings", "PYTHONPATH": ""}
        return subprocess.Popen(
            [self.venv / "bin" / program, *arguments],
            cwd=self.directory,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, program: str, *arguments: str, exit_code: int = 0) -> str:
        """Runs a program of the environment, and returns its output and its errors."""
        with self._start(program, *arguments) as process:
            try:
                output = process.communicate(timeout=120)[0]
            finally:
                process.kill()
        assert process.returncode == exit_code, output
        return output

    @contextmanager
    def running(self, program: str, *arguments: str) -> Iterator[None]:
        with self._start(program, *arguments) as process:
            try:
                yield
            finally:
                process.terminate()
                print(process.communicate()[0])
        assert process.returncode == 0


def build(project: Path, target: str, into: Path) -> Path:
    output_of(sys.executable, "-m", "hatchling", "build", "--target", target, "--directory", into / target, cwd=project)
    (built,) = (into / target).iterdir()
    return built


def floors(*extras: str) -> list[str]:
    optional = [one for extra in extras for one in PROJECT["optional-dependencies"][extra]]
    return [*map(lowest, PROJECT["dependencies"] + optional)]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(CLIENT, "wheel", tmp_path_factory.mktemp("client"))


@pytest.fixture
def application(tmp_path: Path) -> Iterator[Application]:
    (tmp_path / "mail.py").write_text(MAIL)
    with closing(Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=60_000)) as cluster:
        yield Application(tmp_path, cluster.start().addresses[1])


def test_the_wheel_alone_runs_tasks_and_the_outbox_at_the_lowest_versions(
    wheel: Path, application: Application
) -> None:
    install(application.venv, wheel, *floors())
    # Click needs one more package on Windows.
    assert (
        len(json.loads(output_of(*UV_PIP, "list", "--format=json", "--python", application.venv))) + 1 <= MAX_PACKAGES
    )
    with application.running("raftsched", "worker", "mail:app"):
        assert application.run("python", "-c", SEND_MAIL) == "thread:Ada loop:Ada process:Ada\n"

    assert application.run("raftsched", "--version") == f"raftsched, version {VERSION}\n"
    assert "dead-letter  Needs the server" in application.run("raftsched", "--help")
    assert f"install raftsched {VERSION} too" in application.run("raftsched", "dev", exit_code=2)
    assert f"install raftsched {VERSION} too" in application.run(
        "python", "-c", "import raftsched.testing", exit_code=1
    )
    assert "clients/python[reload]" in application.run("raftsched", "worker", "mail:app", "--reload", exit_code=2)

    application.add(*floors("django"))
    (application.directory / "settings.py").write_text(SETTINGS)
    (application.directory / "shop").mkdir()
    (application.directory / "shop" / "tasks.py").write_text(SHOP_TASKS)
    assert application.run("python", "-c", SEND_IN_TRANSACTION) == "1\n"
    with application.running("python", "-m", "django", "raftsched_worker"), SyncClient([application.nodes]) as client:
        (sent,) = until(
            lambda: [one for one in client.find_executions() if one.handler.endswith("ship")], "the relay sends the row"
        )
        assert client.wait_result(sent.job_id, timeout=60) == b'"shipped 4711"'


class Echo(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)


@pytest.mark.soak
def test_the_other_extras_work_at_the_lowest_versions(wheel: Path, application: Application) -> None:
    install(application.venv, wheel, "pytest", *floors())
    assert "clients/python[http]" in application.run("raftsched", "worker", "--http=http://localhost", exit_code=2)
    assert "clients/python[otel]" in application.run("raftsched", "worker", "mail:app", "--trace", exit_code=2)
    (application.directory / "test_it.py").write_text("def test_plain(): pass\ndef test_it(raftsched_cluster): pass")
    report = application.run("pytest", "test_it.py", exit_code=1)
    assert f"install raftsched {VERSION} too" in report
    assert "1 passed, 1 error" in report

    application.add(f"{wheel}[http,otel,reload,sqlalchemy]", *floors("http", "otel", "reload", "sqlalchemy"))
    program = "import raftsched.outbox.sqlalchemy, raftsched.client as sdk; sdk.enable_tracing(export=True)"
    application.run("python", "-c", program)
    with application.running("raftsched", "worker", "mail:app", "--reload"):
        assert "process:Ada" in application.run("python", "-c", SEND_MAIL)
    with HTTPServer(("127.0.0.1", 0), Echo) as server, SyncClient([application.nodes]) as client:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with application.running("raftsched", "worker", f"--http=http://127.0.0.1:{server.server_port}"):
            assert client.wait_result(client.create("echo", payload=b"hello"), timeout=60) == b"hello"


@pytest.mark.soak
@pytest.mark.parametrize("installer", ["pip", "uv"])
@pytest.mark.parametrize("source", ["wheel", "sdist", "path", "git"])
@pytest.mark.parametrize("project", [CLIENT, ROOT], ids=["client", "server"])
def test_each_distribution_installs_from_each_source(
    project: Path, source: str, installer: str, tmp_path: Path
) -> None:
    if source == "git":
        require_program("git")
        wanted: object = f"git+{ROOT.as_uri()}" + ("#subdirectory=clients/python" if project == CLIENT else "")
    else:
        wanted = project if source == "path" else build(project, source, tmp_path)
    application = Application(tmp_path)
    if installer == "uv":
        install(application.venv, wanted)
    else:
        output_of(sys.executable, "-m", "venv", "--without-pip", application.venv)
        output_of(*pip_of(application.venv), "install", "--no-compile", "--use-pep517", wanted)
    assert (
        application.run("python", "-c", "from raftsched import Worker, __version__ as v; print(v)").strip() == VERSION
    )
    application.run("raftsched", "worker", "--help")
    application.run("raftsched", "node", "--help", exit_code=2 if project == CLIENT else 0)
    shutil.rmtree(application.venv)


@pytest.mark.soak
@pytest.mark.parametrize("order", [1, -1], ids=["client first", "server first"])
def test_both_distributions_work_together(wheel: Path, tmp_path: Path, order: int) -> None:
    application = Application(tmp_path)
    first, second = (wheel, build(ROOT, "wheel", tmp_path))[::order]
    install(application.venv, first, "pytest")
    application.add(second)
    (tmp_path / "mail.py").write_text(MAIL)
    (tmp_path / "test_it.py").write_text(
        "import mail\n"
        "def test_it(raftsched_cluster):\n"
        "    raftsched_cluster.add_worker(mail.app)\n"
        "    sent = mail.in_thread.send('Ada')\n"
        "    raftsched_cluster.run_until_idle()\n"
        "    assert sent.result() == 'thread:Ada'\n"
    )
    application.run("pytest", "test_it.py")
    application.run("raftsched", "node", "--help")


@pytest.mark.soak
@pytest.mark.parametrize("platform", ["windows", "macos", "linux"])
def test_the_newest_dependencies_are_few_and_have_wheels_on_every_system(platform: str) -> None:
    options = "--only-binary=:all:", "--no-header", "--no-annotate", f"--python-platform={platform}"
    assert len(output_of(*UV_PIP, "compile", *options, CLIENT / "pyproject.toml").split()) + 1 <= MAX_PACKAGES
