"""The distribution raftsched-client: which files it ships, what they import, and the gate in front of the server."""

import ast
import json
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from packaging.requirements import Requirement

from raftsched.cli.help_sections import MainGroup
from raftsched.cli.main import main
from raftsched.cli.printing.exit_codes import failure_of
from raftsched.client.errors import PermissionDenied
from raftsched.common import installation, system
from tests.released.releases import ROOT

PACKAGE = ROOT / "src" / "raftsched"
SERVER = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
CLIENT_FILE = tomllib.loads((ROOT / "clients" / "python" / "pyproject.toml").read_text())
CLIENT = CLIENT_FILE["project"]
PATTERNS = CLIENT_FILE["tool"]["hatch"]["build"]["hooks"]["custom"]["files"]

# The distribution of each import whose name differs from it.
DISTRIBUTIONS = {
    "amqp": "celery",
    "asgiref": "django",
    "billiard": "celery",
    "google.protobuf": "protobuf",
    "google.rpc": "googleapis-common-protos",
    "grpc": "grpcio",
    "kombu": "celery",
    "opentelemetry": "opentelemetry-api",
    "pydantic_core": "pydantic",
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


def module_of(path: Path) -> str:
    return ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")


MODULES = {module_of(path): path for path in PACKAGE.rglob("*.py")}
SHIPPED = {module_of(path) for pattern in PATTERNS for path in PACKAGE.glob(pattern) if path.suffix == ".py"}


def unguarded_imports(nodes: list[ast.AST]) -> Iterator[str]:
    """Yields the dotted names that the code imports, also inside functions, unless it copes with their absence."""
    for node in nodes:
        match node:
            case ast.Expr(ast.Call(ast.Name("require_server"))):
                return
            case ast.With([*_, ast.withitem(ast.Call(ast.Name("needing_extra")))]):
                pass
            case ast.Try(handlers=[ast.ExceptHandler(ast.Name("ImportError" | "ModuleNotFoundError"))]):
                yield from unguarded_imports([*node.handlers, *node.orelse, *node.finalbody])
            case ast.If(ast.Name("TYPE_CHECKING")):
                yield from unguarded_imports([*node.orelse])
            case ast.Import(names):
                yield from (alias.name for alias in names)
            case ast.ImportFrom(module, names):
                yield from (f"{module}.{alias.name}" for alias in names)
            case ast.stmt() | ast.ExceptHandler() | ast.match_case():
                yield from unguarded_imports([*ast.iter_child_nodes(node)])


def extra_of(module: str) -> str | None:
    return next((extra for extra, prefixes in EXTRAS.items() if module.startswith(prefixes)), None)


def is_available(name: str, importer: str) -> bool:
    """Whether a shipped module can import this dotted name where only raftsched-client is installed."""
    top, extra = name.partition(".")[0], extra_of(importer)
    if top == "raftsched":
        module = name if name in MODULES else name.rpartition(".")[0]
        return module in SHIPPED and extra_of(module) in (None, extra)
    declared = {
        Requirement(one).name for one in CLIENT["dependencies"] + CLIENT["optional-dependencies"].get(extra, [])
    }
    distribution = next((found for start, found in DISTRIBUTIONS.items() if f"{name}.".startswith(f"{start}.")), top)
    return top in sys.stdlib_module_names or distribution in declared or (importer, top) in PLUGINS


def test_the_shipped_modules_import_only_each_other_and_the_declared_dependencies() -> None:
    missing = [
        f"{module} imports {name}"
        for module in sorted(SHIPPED)
        for name in (module.rpartition(".")[0], *unguarded_imports([*ast.parse(MODULES[module].read_bytes()).body]))
        if name and not is_available(name, module)
    ]
    assert not missing, "move the code down, or list it in clients/python/pyproject.toml:\n" + "\n".join(missing)


@pytest.mark.parametrize(
    ("code", "is_allowed"),
    [
        ("from raftsched.model import limits", True),
        ("from google.rpc import status_pb2", True),
        ("with needing_extra('--reload', 'reload'):\n import watchfiles", True),
        ("require_server('it')\nimport raftsched.api.run", True),
        ("import raftsched.api.run\nrequire_server('it')", False),
        ("from raftsched.model import cron", False),
        ("class A:\n def late(self):\n  if self: import rich.text", False),
        ("try:\n import numpy\nexcept OSError:\n pass", False),
        ("import django", False),
        ("from raftsched.outbox.sqlalchemy import Outbox", False),
    ],
)
def test_an_import_that_the_client_lacks_is_noticed(code: str, is_allowed: bool) -> None:
    names = unguarded_imports([*ast.parse(code).body])
    assert all(is_available(name, "raftsched.client.sync") for name in names) == is_allowed


def test_the_client_has_the_whole_sdk_and_none_of_the_server() -> None:
    whole = ("raftsched.client", "raftsched.django", "raftsched.outbox", "raftsched.cli.worker")
    assert {module for module in MODULES if module.startswith(whole)} <= SHIPPED
    server = {"api", "dashboard", "dispatch", "node", "raft", "state", "store"}
    assert not [
        path
        for pattern in PATTERNS
        for path in PACKAGE.glob(pattern)
        if server & {*path.relative_to(PACKAGE).parts[:1]}
    ]


def test_the_two_distributions_agree() -> None:
    for key in ("version", "requires-python", "license", "scripts", "entry-points"):
        assert CLIENT[key] == SERVER[key]
    assert (ROOT / "clients" / "python" / "LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes()
    needed = {Requirement(one).name for one in SERVER["dependencies"]}
    for extra, requirements in {"": CLIENT["dependencies"], **CLIENT["optional-dependencies"]}.items():
        if extra in SERVER["optional-dependencies"]:
            assert requirements == SERVER["optional-dependencies"][extra]
        else:
            assert {Requirement(one).name for one in requirements} <= needed


def test_without_metadata_the_files_tell_whether_the_server_is_installed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installation, "version_of", {}.get)
    installation.require_server("it")
    monkeypatch.setitem(sys.modules, "raftsched.node", None)
    with pytest.raises(installation.NotInstalled, match="install raftsched too"):
        installation.require_server("it")


@pytest.mark.parametrize("distribution", [installation.SERVER, installation.CLIENT])
def test_a_refusal_advises_only_an_installed_command(monkeypatch: pytest.MonkeyPatch, distribution: str) -> None:
    monkeypatch.setattr(installation, "version_of", {distribution: "0.5.0"}.get)
    advice = failure_of(PermissionDenied("It is refused.")).advice
    assert ("auth whoami" if distribution == installation.SERVER else "role application") in advice


@pytest.mark.parametrize(
    ("platform", "versions", "advice"),
    [
        ("linux", {"raftsched-client": "0.5.0"}, "install raftsched 0.5.0 too"),
        ("linux", {"raftsched": "0.5.0", "raftsched-client": "0.6.0"}, "install the same version of both"),
        ("win32", {"raftsched": "0.5.0"}, "in WSL or in a container"),
        ("win32", {"raftsched-client": "0.5.0"}, "in WSL or in a container"),
    ],
)
def test_a_command_that_needs_the_server_says_what_to_install(
    monkeypatch: pytest.MonkeyPatch, platform: str, versions: dict[str, str], advice: str
) -> None:
    monkeypatch.setattr(system, "IS_WINDOWS", platform == "win32")
    monkeypatch.setattr(installation, "version_of", versions.get)
    # The real group keeps the commands that other tests have loaded.
    group = MainGroup("raftsched", params=main.params, callback=main.callback, context_settings=main.context_settings)
    group.add_section("All", ["node.command:node"], ["worker.command:worker"])

    def run(*arguments: str) -> tuple[int, str]:
        result = CliRunner().invoke(group, arguments)
        return result.exit_code, result.output

    for arguments in (["node"], ["node", "--help"], ["node", "--id=1", "more"]):
        code, output = run(*arguments)
        assert (code, advice in output) == (2, True), output
    for arguments in (["--json", "node"], ["node", "--json"]):
        assert advice in json.loads(run(*arguments)[1])["error"]["message"]
    assert "node    Needs the server" in run("--help")[1]
    assert run("worker", "--help")[0] == 0
    assert run("nod")[0] == 2
