"""raftsched-client as users install it: at its lowest versions, with the extra `server`, and beside `raftsched`."""

import json
import os
import shutil
import subprocess
import sys
import threading
import tomllib
import zipfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftsched.client import SyncClient
from raftsched.common.installation import OPERATOR_MODULES
from tests.artifacts.version import version_in
from tests.cluster.harness import Cluster
from tests.programs import require_program
from tests.released.releases import FIFTH, ROOT, install, lowest, output_of, pip_of
from tests.waiting import until

CLIENT = ROOT / "clients" / "python"
PROJECT = tomllib.loads((CLIENT / "pyproject.toml").read_text())["project"]
VERSION = version_in(ROOT)
MAX_PACKAGES = 15
ADVICE = "clients/python[server]"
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
TEST_MAIL = """
import mail

def test_plain(): pass

def test_it(raftsched_cluster):
    raftsched_cluster.add_worker(mail.app)
    sent = mail.in_thread.send("Ada")
    raftsched_cluster.run_until_idle()
    assert sent.result() == "thread:Ada"
"""
UV_PROJECT = f"""
[project]
name = "shop"
version = "1"
requires-python = "=={sys.version_info.major}.{sys.version_info.minor}.*"
dependencies = ["raftsched-client"]

[dependency-groups]
dev = ["raftsched-client[server]", "pytest"]

[tool.uv.sources]
raftsched-client = {{ path = "{CLIENT}" }}
"""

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
    """A project's directory, with a virtual environment in it."""

    directory: Path
    nodes: str = ""
    venv_name: str = "venv"

    @property
    def venv(self) -> Path:
        return self.directory / self.venv_name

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


def files_of(wheel: Path) -> dict[str, int]:
    """Returns the checksum of each file of a wheel, apart from its metadata."""
    with zipfile.ZipFile(wheel) as archive:
        return {one.filename: one.CRC for one in archive.infolist() if ".dist-info/" not in one.filename}


def write_tests(directory: Path) -> None:
    (directory / "mail.py").write_text(MAIL)
    (directory / "test_it.py").write_text(TEST_MAIL)


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(CLIENT, "wheel", tmp_path_factory.mktemp("client"))


@pytest.fixture
def application(tmp_path: Path) -> Iterator[Application]:
    (tmp_path / "mail.py").write_text(MAIL)
    with closing(Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=60_000)) as cluster:
        yield Application(tmp_path, cluster.start().addresses[1])


def test_both_wheels_have_the_same_files(wheel: Path, tmp_path: Path) -> None:
    files = files_of(wheel)
    assert files == files_of(build(ROOT, "wheel", tmp_path))
    assert {"raftsched/v1/job.proto", "raftsched/dashboard/index.html", "raftsched_kombu.pth"} <= files.keys()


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
    assert "dead-letter  List, replay" in application.run("raftsched", "--help")
    (refusal,) = application.run("raftsched", "dev", exit_code=2).splitlines()
    assert ADVICE in refusal
    assert ADVICE in application.run("python", "-c", "import raftsched.testing", exit_code=1)
    assert "clients/python[reload]" in application.run("raftsched", "worker", "mail:app", "--reload", exit_code=2)

    application.add(*floors("django"), *(one for one in floors("server") if one.startswith(OPERATOR_MODULES)))
    assert "in_process" in application.run("raftsched", "execution", "list")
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
    assert "clients/python[http]" in application.run(
        "raftsched", "worker", "--http=http://localhost", "--queue=web", exit_code=2
    )
    assert "clients/python[otel]" in application.run("raftsched", "worker", "mail:app", "--trace", exit_code=2)
    program = "import raftsched.outbox.sqlalchemy"
    assert "clients/python[sqlalchemy]" in application.run("python", "-c", program, exit_code=1)
    write_tests(application.directory)
    report = application.run("pytest", "test_it.py", exit_code=1)
    assert ADVICE in report
    assert "1 passed, 1 error" in report

    application.add(f"{wheel}[http,otel,reload,sqlalchemy]", *floors("http", "otel", "reload", "sqlalchemy"))
    program = "import raftsched.outbox.sqlalchemy, raftsched.client as sdk; sdk.enable_tracing(export=True)"
    application.run("python", "-c", program)
    with application.running("raftsched", "worker", "mail:app", "--reload"):
        assert "process:Ada" in application.run("python", "-c", SEND_MAIL)
    with HTTPServer(("127.0.0.1", 0), Echo) as server, SyncClient([application.nodes]) as client:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with application.running(
            "raftsched", "worker", f"--http=http://127.0.0.1:{server.server_port}", "--handler=echo"
        ):
            assert client.wait_result(client.create("echo", payload=b"hello"), timeout=60) == b"hello"


@pytest.mark.soak
@pytest.mark.parametrize(
    ("project", "source", "installer"),
    [(CLIENT, "sdist", "pip"), (CLIENT, "git", "uv"), (ROOT, "sdist", "uv")],
    ids=["client sdist", "client git", "server sdist"],
)
def test_a_distribution_installs_from_its_sources(project: Path, source: str, installer: str, tmp_path: Path) -> None:
    if source == "git":
        require_program("git")
        wanted: object = f"git+{ROOT.as_uri()}#subdirectory={project.relative_to(ROOT)}"
    else:
        wanted = build(project, source, tmp_path)
    application = Application(tmp_path)
    if installer == "uv":
        install(application.venv, wanted)
    else:
        output_of(sys.executable, "-m", "venv", "--without-pip", application.venv)
        output_of(*pip_of(application.venv), "install", "--no-compile", "--use-pep517", wanted)
    assert (
        application.run("python", "-c", "from raftsched import Worker, __version__ as v; print(v)").strip() == VERSION
    )
    assert [*application.venv.glob("lib/*/site-packages/raftsched/v1/job.proto")]
    application.run("raftsched", "worker", "--help")
    application.run("raftsched", "node", "--help", exit_code=2 if project == CLIENT else 0)
    shutil.rmtree(application.venv)


@pytest.mark.soak
def test_a_uv_project_keeps_the_sdk_without_its_development_group(tmp_path: Path) -> None:
    application = Application(tmp_path, venv_name=".venv")
    write_tests(tmp_path)
    (tmp_path / "pyproject.toml").write_text(UV_PROJECT)
    sync = sys.executable, "-m", "uv", "sync", "--python", sys.executable
    output_of(*sync, cwd=tmp_path)
    assert "warning" not in application.run("pytest", "-W", "error", "test_it.py")
    application.run("raftsched", "node", "--help")

    output_of(*sync, "--no-dev", cwd=tmp_path)
    application.run("python", "-c", "import mail")
    application.run("raftsched", "worker", "--help")
    assert ADVICE in application.run("raftsched", "node", exit_code=2)


@pytest.mark.soak
def test_whoever_has_both_distributions_is_told_what_to_do(wheel: Path, tmp_path: Path) -> None:
    application = Application(tmp_path)
    write_tests(tmp_path)
    advice = "pip uninstall raftsched raftsched-client"
    install(application.venv, FIFTH.wheel, "pytest")
    application.add(wheel)
    assert application.run("python", "-W", "error", "-c", "import mail") == ""
    assert advice in application.run("raftsched", "worker", "--help")
    assert advice in application.run("raftsched", "node", exit_code=2)

    application.add(build(ROOT, "wheel", tmp_path))
    assert advice in application.run("pytest", "-q", "-W", "error", "test_it.py")

    output_of(*UV_PIP, "uninstall", "--python", application.venv, "raftsched", "raftsched-client")
    application.add(f"{wheel}[server]")
    assert advice not in application.run("pytest", "test_it.py")


@pytest.mark.soak
@pytest.mark.parametrize("platform", ["windows", "macos", "linux"])
def test_the_newest_dependencies_are_few_and_have_wheels_on_every_system(platform: str) -> None:
    options = "--only-binary=:all:", "--no-header", "--no-annotate", f"--python-platform={platform}"
    assert len(output_of(*UV_PIP, "compile", *options, CLIENT / "pyproject.toml").split()) + 1 <= MAX_PACKAGES
