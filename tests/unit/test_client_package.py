"""The distribution raftsched-client: its dependencies, which code needs more, and what a user is then told."""

import ast
import functools
import json
import sys
import tomllib
from collections.abc import Collection, Iterable

import pytest
from click.testing import CliRunner
from packaging.requirements import Requirement

from raftsched.cli.main import main
from raftsched.cli.main_group import LazyCommand
from raftsched.cli.printing.exit_codes import failure_of
from raftsched.client.errors import PermissionDenied
from raftsched.common import installation, system
from tests.released.releases import ROOT
from tests.unit.import_graph import MODULES, imports_of, sdk_modules, unguarded_imports, with_imports

SERVER = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
CLIENT = tomllib.loads((ROOT / "clients" / "python" / "pyproject.toml").read_text())["project"]
COMMANDS = [command for section in main.sections.values() for command in section]

# The distribution of each import whose name differs from it.
DISTRIBUTIONS = {
    "amqp": "celery",
    "asgiref": "django",
    "billiard": "celery",
    "dateutil": "python-dateutil",
    "google.protobuf": "protobuf",
    "google.rpc": "googleapis-common-protos",
    "grpc": "grpcio",
    "grpc_health": "grpcio-health-checking",
    "grpc_reflection": "grpcio-reflection",
    "grpc_status": "grpcio-status",
    "kombu": "celery",
    "opentelemetry": "opentelemetry-api",
    "prometheus_client": "prometheus-client",
    "pydantic_core": "pydantic",
    "yaml": "pyyaml",
}
# The modules that may import an extra's dependencies. Others import these modules only inside `needing_extra`.
EXTRAS = {
    "celery": ("raftsched.celery.",),
    "django": ("raftsched.django",),
    "http": ("raftsched.cli.worker.http_",),
    "otel": ("raftsched.client.tracing.",),
    "sqlalchemy": ("raftsched.outbox.sqlalchemy",),
}
# These modules are loaded only by, or for, the package that they import.
PLUGINS = {
    ("raftsched.pytest_plugin", "pytest"),
    ("raftsched.django.task_api", "django_tasks"),
}
# Only Python 3.14 and later have annotationlib, and only they import it.
STANDARD_MODULES = sys.stdlib_module_names | {"annotationlib"}


def extra_of(module: str) -> str | None:
    return next((extra for extra, prefixes in EXTRAS.items() if module.startswith(prefixes)), None)


def names_of(requirements: Iterable[str]) -> set[str]:
    return {Requirement(one).name for one in requirements}


def distribution_of(name: str) -> str:
    found = (distribution for start, distribution in DISTRIBUTIONS.items() if f"{name}.".startswith(f"{start}."))
    return next(found, name.partition(".")[0])


@functools.cache
def declared_for(extra: str | None) -> set[str]:
    return names_of(CLIENT["dependencies"] + CLIENT["optional-dependencies"].get(extra, []))


def missing_imports(modules: Collection[str], needs: Iterable[str] = ()) -> list[str]:
    """Lists what these modules import, also indirectly, that raftsched-client and the modules in `needs` lack."""
    missing, added = [], {*map(distribution_of, needs)}
    for importer in sorted(with_imports(modules)):
        extra = extra_of(importer)
        for name in imports_of(importer):
            if name in MODULES:
                is_available = extra_of(name) in (None, extra)
            elif (top := name.partition(".")[0]) in STANDARD_MODULES or (importer, top) in PLUGINS:
                continue
            else:
                is_available = distribution_of(name) in declared_for(extra) | added
            if not is_available:
                missing.append(f"{importer} imports {name}")
    return missing


@pytest.mark.suite("long")
def test_the_sdk_and_its_adapters_import_only_the_declared_dependencies() -> None:
    assert missing_imports(sdk_modules()) == []


@pytest.mark.suite("long")
def test_each_command_imports_only_what_it_says_that_it_needs() -> None:
    def missing(command: LazyCommand) -> list[str]:
        return missing_imports({f"raftsched.cli.{one.partition(':')[0]}" for one in command.locations}, command.needs)

    assert {command.name: found for command in COMMANDS if (found := missing(command))} == {}
    assert "raftsched.cli.apply.yaml_reader imports yaml" in missing(LazyCommand("", "apply.command:apply", needs=()))


@pytest.mark.parametrize(
    ("code", "is_noticed"),
    [
        ("with needing_extra('--reload', 'reload'):\n import numpy", False),
        ("require_server('it')\nimport numpy", False),
        ("import numpy\nrequire_server('it')", True),
        ("class A:\n def late(self):\n  if self: import numpy", True),
        ("try:\n import numpy\nexcept OSError:\n pass", True),
    ],
)
def test_an_unguarded_import_is_noticed(code: str, is_noticed: bool) -> None:
    assert ("numpy" in unguarded_imports([*ast.parse(code).body])) == is_noticed


def test_the_two_distributions_agree() -> None:
    for key in ("requires-python", "license", "scripts", "entry-points"):
        assert CLIENT[key] == SERVER[key]
    assert CLIENT["dynamic"] == ["version"]
    assert (ROOT / "clients" / "python" / "LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes()
    for extra, requirements in {"": CLIENT["dependencies"], **CLIENT["optional-dependencies"]}.items():
        if extra in SERVER["optional-dependencies"]:
            assert requirements == SERVER["optional-dependencies"][extra]
        else:
            assert names_of(requirements) <= names_of(SERVER["dependencies"])


def test_uv_rebuilds_the_client_when_its_version_or_its_dependencies_change() -> None:
    tool = tomllib.loads((ROOT / "clients" / "python" / "pyproject.toml").read_text())["tool"]
    assert {key["file"] for key in tool["uv"]["cache-keys"]} >= {"pyproject.toml", tool["hatch"]["version"]["path"]}


def test_the_extra_server_adds_exactly_the_servers_dependencies() -> None:
    extra = CLIENT["optional-dependencies"]["server"]
    assert extra == [one for one in SERVER["dependencies"] if one not in CLIENT["dependencies"]]
    assert {*map(distribution_of, installation.SERVER_MODULES)} == names_of(extra) - names_of(CLIENT["dependencies"])


def pretend(monkeypatch: pytest.MonkeyPatch, versions: dict[str, str], *missing: str) -> None:
    """Makes the installation seem to have these distributions, and to lack these modules."""
    monkeypatch.setattr(installation, "version_of", versions.get)
    for module in missing:
        monkeypatch.setitem(sys.modules, module, None)


def run(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(main, arguments)
    return result.exit_code, result.output


@pytest.mark.parametrize("versions", [{}, {installation.CLIENT: "0.6.0"}], ids=["frozen", "client"])
def test_the_modules_tell_whether_the_server_can_run(monkeypatch: pytest.MonkeyPatch, versions: dict[str, str]) -> None:
    pretend(monkeypatch, versions)
    installation.require_server("it")
    pretend(monkeypatch, versions, "lmdb")
    with pytest.raises(installation.NotInstalled, match=r"it needs lmdb: .*clients/python\[server\]"):
        installation.require_server("it")
    assert (run("node", "--help")[0], run("why", "--help")[0]) == (2, 0)


@pytest.mark.parametrize(("missing", "advice"), [("lmdb", "auth whoami"), ("rich", "role application")])
def test_a_refusal_advises_only_a_command_that_runs(monkeypatch: pytest.MonkeyPatch, missing: str, advice: str) -> None:
    pretend(monkeypatch, {installation.CLIENT: "0.6.0"}, missing)
    assert advice in failure_of(PermissionDenied("It is refused.")).advice


@pytest.mark.parametrize(
    ("platform", "versions", "advice"),
    [
        ("linux", {"raftsched-client": "0.6.0"}, "install the extra server"),
        ("linux", {"raftsched": "0.5.0", "raftsched-client": "0.6.0"}, "pip uninstall raftsched raftsched-client"),
        ("win32", {"raftsched": "0.6.0"}, "in WSL or in a container"),
        ("win32", {"raftsched-client": "0.6.0"}, "in WSL or in a container"),
    ],
)
def test_a_command_that_cannot_run_says_once_what_to_install(
    monkeypatch: pytest.MonkeyPatch, platform: str, versions: dict[str, str], advice: str
) -> None:
    assert run("worker", "--help")[0] == 0
    monkeypatch.setattr(system, "IS_WINDOWS", platform == "win32")
    pretend(monkeypatch, versions, "rich")
    refused = [[command.name] for command in COMMANDS if command.name not in ("host", "worker")]
    for arguments in (*refused, ["node", "--help"], ["node", "--id=1", "more"]):
        code, output = run(*arguments)
        assert (code, output.count(advice), output.count("\n")) == (2, 1, 1), output
    for arguments in (["--json", "node"], ["node", "--json"]):
        assert advice in json.loads(run(*arguments)[1])["error"]["message"]
    assert run("worker", "--help")[0] == 0
    typed = {"_RAFTSCHED_COMPLETE": "bash_complete", "COMP_WORDS": "raftsched job cr", "COMP_CWORD": "2"}
    assert CliRunner().invoke(main, env=typed).output.strip() == ""


def test_a_command_warns_if_both_distributions_are_installed(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend(monkeypatch, {installation.SERVER: "0.6.0", installation.CLIENT: "0.6.0"})
    warning = "warning: raftsched 0.6.0 and raftsched-client 0.6.0 are both installed"
    assert run("worker", "--help")[1].startswith(warning)
    code, output = run("schedule", "next", "@daily", "--json")
    assert (code, output.count(warning)) == (0, 1), output
    # With --json, a failure prints nothing but its document.
    assert json.loads(run("schedule", "next", "never", "--json")[1])["error"]
