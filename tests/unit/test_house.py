"""Keeps the rules of the house, so that nobody has to remember them."""

import ast
import functools
import graphlib
import importlib.metadata
import importlib.util
import inspect
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import App, Client
from raftsched.client.threadless import ThreadlessClient
from tests.unit.pages import is_ours

ROOT = Path(__file__).resolve().parents[2]
PACKAGE = ROOT / "src" / "raftsched"
GENERATED = (PACKAGE / "v1", PACKAGE / "internal", PACKAGE / "client" / "enums")

# From the top; a layer imports only those after it.
LAYERS = (
    "celery",
    "django",
    "outbox",
    "testing",
    "cli",
    "api",
    "node",
    "dispatch",
    "raft",
    "state",
    "store",
    "inputs",
    "model",
)
# Every layer may import these.
SHARED = {"common", "pki", "v1"}
PURE_LAYERS = ("state", "inputs", "model")
NOT_IN_PURE_LAYERS = {"grpc", "asyncio", "threading", "time", "random"}

# The other rooms of state/ that each room may import.
STATE_ROOMS = {
    "machine": {"merging", "commands", "rules", "context", "scheduler", "memory", "results"},
    "merging": {"commands", "context", "results"},
    "commands": {"rules", "context", "scheduler", "memory", "results"},
    "rules": {"context", "scheduler", "memory", "results"},
    "context": {"scheduler", "memory", "results"},
    "queries": {"scheduler", "memory"},
    "scheduler": {"memory"},
    "memory": {"results"},
    "results": set(),
}

# The modules, by directory, that carry an ordinary execution from its create to its removal, including those of rounds
# and batches. When you split one of them, list the new module too.
HOT_PATH = {
    "api": "core_gate",
    "api/access": "guard",
    "api/calls": "interceptor",
    "api/executions": "worker_service",
    "api/jobs": "admission convert creator interning_ahead messages send_batches",
    "api/schedules": "recurrence",
    "client": "context",
    "client/calls": "coalescing create_calls",
    "client/messages": "convert",
    "client/transport": "send_streams",
    "client/worker": "ack_buffer credit handlers leases link loop_watch processes runners session streams threads",
    "dispatch": (
        "fire_loop leader_duties lease_pace lease_planner merging pacing pending placement reclaim_loop rounds "
        "urgency worker_messages worker_stream"
    ),
    "model": "retry schedule transitions",
    "node": "core",
    "raft": "command_queue consensus gathering log replica replication wire",
    "state": "context machine merging",
    "state/commands": "acknowledge create create_many deadlines fail fire granting joined_leases lease retention",
    "state/memory": "profile_columns",
    "state/rules": "expiry row_budget",
    "state/rules/creation": "checks new_jobs",
    "state/rules/executions": "batch_failures completions lease_blocks reports retries run_times",
    "state/rules/firing": "fire_plan fire_singly",
    "state/rules/occurrences": "skipped",
    "state/rules/retention": "expired_executions removal",
    "state/scheduler": "allocation lanes ready selector worker_groups",
    "store": "arrays rows writer",
    "store/due": "ranges writing",
    "store/executions": "batch values writing",
    "store/jobs": "head_pages job_heads job_table profile_rows",
    "store/queues": "ready_blocks",
}

TOP_LEVEL = {
    ".ci",
    ".gitattributes",
    ".github",
    ".gitignore",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "LICENSE",
    "README.md",
    "bench",
    "clients",
    "cluster",
    "CONTRIBUTING.md",
    "docs",
    "examples",
    "proto",
    "pyproject.toml",
    "src",
    "tests",
}

MAX_LINES = 800

# A TO-DO comment must name its gap after a colon. The words are spelled in pieces, so that this file passes the check.
UNEXPLAINED_MARKER = re.compile(r"\b(TO" + r"DO(?!`|: (\S+ ){3})|FIX" + r"ME|XX" + r"X)\b")


def is_generated(path: Path) -> bool:
    return any(path.is_relative_to(directory) for directory in GENERATED) and path.name != "__init__.py"


def own_python_files(*directories: str) -> list[Path]:
    """Python files below these directories of the repository that people maintain."""
    files = (path for directory in directories for path in sorted((ROOT / directory).rglob("*.py")))
    return [path for path in files if not is_generated(path) and ".venv" not in path.parts]


def text_files() -> Iterator[Path]:
    """Every text file of the project, generated ones included."""
    for name in sorted(TOP_LEVEL - {".gitignore"}):
        top = ROOT / name
        for path in [top] if top.is_file() else sorted(top.rglob("*")):
            if path.is_file() and is_ours(path) and path.suffix not in {".png", ".pyc", ".xz"}:
                yield path


@functools.cache
def imports_of(path: Path) -> list[tuple[str, int]]:
    """Absolute dotted names that a file imports, with their lines; `from a import b` gives a.b."""
    package = path.relative_to(ROOT / "src").with_suffix("").parts[:-1]
    imports = []
    for node in ast.walk(ast.parse(path.read_text(), str(path))):
        if isinstance(node, ast.Import):
            for alias in node.names:
                imports.append((alias.name, node.lineno))
        elif isinstance(node, ast.ImportFrom):
            base = ".".join(package[: len(package) - node.level + 1]) if node.level else ""
            module = ".".join(part for part in (base, node.module) if part)
            for alias in node.names:
                imports.append((f"{module}.{alias.name}", node.lineno))
    return imports


def relative(path: Path) -> str:
    return str(path.relative_to(ROOT))


def objection(layer: str, name: str) -> str | None:
    """Why a module of this layer must not import this dotted name; None when it may."""
    parts = name.split(".")
    if layer in PURE_LAYERS and parts[0] in NOT_IN_PURE_LAYERS:
        return f"{layer}/ is pure"
    if parts[0] != "raftsched" or len(parts) < 2 or parts[1] in {*SHARED, layer}:
        return None
    if layer in {"client", "common"}:
        return f"{layer}/ knows only itself and what every layer may import"
    if parts[1] == "client":
        return None if layer in LAYERS[: LAYERS.index("api")] else "only the layers above api/ use the client"
    if parts[1] in LAYERS and LAYERS.index(parts[1]) < LAYERS.index(layer):
        return f"{parts[1]}/ is above {layer}/"
    return None


def test_layers_import_downwards_only() -> None:
    violations = []
    for path in own_python_files("src/raftsched"):
        layer = path.relative_to(PACKAGE).parts[0]
        if path.parent == PACKAGE or layer in {"v1", "internal"}:
            continue
        for name, line in imports_of(path):
            if reason := objection(layer, name):
                violations.append(f"{relative(path)}:{line} imports {name}: {reason}")
    assert not violations, "\n".join(violations)


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(ROOT / "src").with_suffix("").parts).removesuffix(".__init__")


@pytest.fixture(scope="module")
def import_graph() -> dict[str, set[str]]:
    """The package's modules that each module imports, also inside functions or only for the type checker."""
    paths = {module_name(path): path for path in own_python_files("src")}
    return {
        module: {name if name in paths else name.rpartition(".")[0] for name, _ in imports_of(path)} & paths.keys()
        for module, path in paths.items()
    }


def test_no_modules_import_each_other_in_a_circle(import_graph: dict[str, set[str]]) -> None:
    # CycleError names the modules of a circle.
    assert set(graphlib.TopologicalSorter(import_graph).static_order()) == set(import_graph)


def test_the_rooms_of_state_import_downwards_only(import_graph: dict[str, set[str]]) -> None:
    rooms = {module: module.split(".")[2] for module in import_graph if module.startswith("raftsched.state.")}
    assert set(rooms.values()) == set(STATE_ROOMS)
    assert not [
        f"{module} imports {imported}"
        for module, room in rooms.items()
        for imported in import_graph[module] & rooms.keys()
        if rooms[imported] not in {room, *STATE_ROOMS[room]}
    ]


def test_the_parts_of_state_rules_import_downwards_only(import_graph: dict[str, set[str]]) -> None:
    """The order, from the top, is that of the list in the package's docstring."""
    order = re.findall(r"^\* `(\w+)`:", (PACKAGE / "state" / "rules" / "__init__.py").read_text(), re.MULTILINE)
    parts = {module: module.split(".")[3] for module in import_graph if module.startswith("raftsched.state.rules.")}
    assert sorted(order) == sorted(set(parts.values()))
    assert not [
        f"{module} imports {imported}"
        for module, part in parts.items()
        for imported in import_graph[module] & parts.keys()
        if order.index(parts[imported]) < order.index(part)
    ]


def level_differences() -> set[str]:
    """The names in the table of model/levels.py, each of which has its level and a sentence."""
    return set(re.findall(r"^(\w+) = \d+  # .+\.$", (PACKAGE / "model" / "levels.py").read_text(), re.MULTILINE))


def test_every_check_of_the_level_names_what_differs() -> None:
    """A level's number may only be the key of a table."""
    source = "".join(path.read_text() for path in own_python_files("src") if path.name != "levels.py")
    source = re.sub(r"(?m)^ +levels\.LEVEL_\d+: ", "", source)
    assert not re.findall(r"\bLEVEL_\d.*|\blevel(?:_of\(\w+\))? (?:[<>]=?|[=!]=) \d.*", source)
    used = set(re.findall(r"\blevels\.([A-Z_]+)\b", source))
    assert used - {"FIRST", "LOWEST", "HIGHEST", "RELEASE_OF_LEVEL"} == level_differences()


def test_only_the_pages_on_upgrading_name_an_earlier_release_or_a_level() -> None:
    """The benchmarks name the release that was measured, and a few modules define the levels or convert them."""
    pages = ("upgrade.md", "compatibility.md", "benchmarks.md")
    exempt = (*pages, "model/levels.py", "store/settled.py", "conversion/*.py", "client/errors.py")
    files = [*(ROOT / "docs").rglob("*.md"), *(ROOT / "proto").rglob("*.proto"), *own_python_files("src")]
    named = re.compile(r"(?<![\d.])(?:0\.[1-7]|[12]\.0)\.0(?![.\d]*\d)|\b[Ll]evels? [1-9]\b")
    found = {str(path): named.findall(path.read_text()) for path in files if not any(map(path.match, exempt))}
    assert not {path: names for path, names in found.items() if names}


def test_the_hot_path_has_no_check_of_the_level() -> None:
    files = [f"{directory}/{module}.py" for directory, modules in HOT_PATH.items() for module in modules.split()]
    differences = level_differences()
    checks = {file: differences & set(re.findall(r"levels\.(\w+)", (PACKAGE / file).read_text())) for file in files}
    assert not {file: names for file, names in checks.items() if names}


def test_whole_jobs_are_read_and_written_only_through_job_table() -> None:
    """The table `jobs` has only a part of each row. The other files use only its keys."""
    users = {str(path.relative_to(PACKAGE)) for path in PACKAGE.rglob("*.py") if "tables.jobs" in path.read_text()}
    assert users == {
        "store/jobs/job_table.py",
        "store/jobs/job_heads.py",
        "store/jobs/head_log.py",
        "state/commands/sweep.py",
    }


def test_the_client_does_not_import_the_worker(import_graph: dict[str, set[str]]) -> None:
    sdk = {module for module in import_graph if module.startswith("raftsched.client.")}
    worker = {module for module in sdk if module.split(".")[2] == "worker"}
    assert worker
    assert not [f"{module} imports {imported}" for module in sdk - worker for imported in import_graph[module] & worker]


# The files below client/ that define the clients and App, and the wrappers of the internal interface.
CLIENTS_OWN_CODE = re.compile(
    r"client/(calls/\w+|async_client|sync|threadless|tasks/app|worker/app|internal/\w*rpc|worker/internals)\.py"
)
# Other objects' private names that a client has too.
SAME_PRIVATE_NAMES = {
    "celery/internals.py": {"_pool"},
    "client/attempt/family.py": {"_request_id"},
    "client/tasks/task.py": {"_request_id", "_releasable_id", "_default_retry"},
    "client/tasks/task_schedules.py": {"_with_time_zone", "_time_zone", "_default_retry"},
    "client/worker/tasks.py": {"_run"},
}


def test_only_the_internal_interface_uses_the_private_names_of_the_clients() -> None:
    """Some private names of `Origin` pass in tasks/, because that class exists only for tasks."""
    private = {
        name
        for kind in (Client, ThreadlessClient, App)
        for base in kind.__mro__[:-1]
        for name in re.findall(r"(?:\bself\.|\bdef )(_[a-z]\w*)", inspect.getsource(base))
    }
    assert {"_mutate", "_client", "_asend", "_handlers"} <= private
    found = []
    for path in own_python_files(*(f"src/raftsched/{top}" for top in ("client", *LAYERS[: LAYERS.index("api")]))):
        if CLIENTS_OWN_CODE.fullmatch(file := str(path.relative_to(PACKAGE))):
            continue
        used = re.findall(r"(?<!\bself)(?<!\bcls)(?<!super\(\))\.(_[a-z]\w*)", path.read_text())
        found += [f"{file}: {name}" for name in private.intersection(used) - SAME_PRIVATE_NAMES.get(file, set())]
    assert not found, "use or extend the interface in client/internal/"


def is_literal_offset(node: ast.AST) -> bool:
    """Whether the expression cuts or sizes bytes by a number. `items[1:]` and `pair[0]` pass, `row[1:]` does not."""

    def numbers(*parts: ast.AST) -> list[int]:
        constants = [one.value for part in parts for one in ast.walk(part) if isinstance(one, ast.Constant)]
        return [value for value in constants if isinstance(value, int)]

    match node:
        case ast.Call(func=ast.Name("slice")) | ast.Call(func=ast.Name("bytes"), args=[ast.Constant()]):
            return bool(numbers(*node.args))
        case ast.Subscript(value=ast.Name(name) | ast.Attribute(attr=name)) if name.endswith(("row", "key", "value")):
            return bool(numbers(node.slice))
        case ast.Slice():
            return any(number > 1 for number in numbers(node))
    return False


@pytest.mark.parametrize("code", ["found[8:16]", "job_row[1:]", "one.key[0]", "slice(0, 1)", "bytes(4)", "x[AT + 8 :]"])
def test_a_literal_offset_is_noticed(code: str) -> None:
    assert any(map(is_literal_offset, ast.walk(ast.parse(code))))


def test_state_uses_named_row_fields_and_distinguishes_keys_from_rows() -> None:
    problems = []
    for path in own_python_files("src/raftsched/state"):
        for node in ast.walk(ast.parse(path.read_text())):
            if is_literal_offset(node):
                problems.append(f"{relative(path)}:{node.lineno}: name `{ast.unparse(node)}` in store/")
            elif isinstance(node, ast.arg) and re.match(r"(job|execution|number): bytes", ast.unparse(node)):
                problems.append(
                    f"{relative(path)}:{node.lineno}: say packed_job, job_row, execution_key or execution_row"
                )
    assert not problems, "\n".join(problems)


def test_every_directory_of_the_package_is_a_known_layer() -> None:
    directories = {path.name for path in PACKAGE.iterdir() if path.is_dir() and path.name != "__pycache__"}
    assert directories <= {*LAYERS, "client", "common", "dashboard", "pki", "v1", "internal"}


def test_only_entry_points_lie_at_the_top_of_the_package_and_of_the_sdk() -> None:
    assert {path.stem for path in PACKAGE.glob("*.py")} == {"__init__", "__main__", "pytest_plugin"}
    assert len(list((PACKAGE / "client").glob("*.py"))) <= 10, "values belong in types/, machinery in a package"


def test_no_test_module_is_imported() -> None:
    imports = re.compile(r"^ *(from|import) tests\b.*\btest_", re.MULTILINE)
    importers = [relative(path) for path in own_python_files("tests") if imports.search(path.read_text())]
    assert not importers, "shared helpers belong in a file whose name does not begin with test_"


def test_unit_tests_mirror_the_source() -> None:
    unit = ROOT / "tests" / "unit"
    directories = {path.parent.relative_to(unit) for path in unit.rglob("test_*.py")}
    assert not [directory for directory in directories if not (PACKAGE / directory).is_dir()]


@pytest.mark.parametrize(
    ("layer", "name"),
    [
        ("state", "raftsched.raft.replica.Replica"),
        ("model", "raftsched.store"),
        ("state", "time"),
        ("model", "asyncio.Queue"),
        ("node", "raftsched.client.Client"),
        ("client", "raftsched.model.errors.RaftschedError"),
        ("client", "raftsched.internal.v1.command_pb2"),
    ],
)
def test_a_forbidden_import_is_noticed(layer: str, name: str) -> None:
    assert objection(layer, name)


@pytest.mark.parametrize(
    ("layer", "name"),
    [
        ("raft", "raftsched.state.results.Effects"),
        ("store", "lmdb"),
        ("raft", "time"),
        ("client", "raftsched.v1.job_pb2"),
        ("cli", "raftsched.client.Client"),
        ("state", "raftsched.internal.v1.command_pb2"),
    ],
)
def test_an_allowed_import_is_not_objected_to(layer: str, name: str) -> None:
    assert objection(layer, name) is None


def test_the_package_does_not_use_what_the_lowest_protobuf_lacks() -> None:
    users = [relative(path) for path in own_python_files("src") if re.search(r"\.is_repeated\b", path.read_text())]
    assert not users, "use raftsched.common.descriptors.is_list"


@pytest.fixture
def generate() -> Any:
    spec = importlib.util.spec_from_file_location("generate", ROOT / "proto" / "generate.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_a_python_too_new_for_the_compiler_finds_an_older_one(
    generate: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(generate, "COMPILER_PYTHONS", ("3.2", "3.1"))
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "python3.2").write_text("#!/bin/sh\nexit 127\n")
    (tmp_path / "python3.2").chmod(0o755)
    with pytest.raises(generate.NoCompiler, match=r"put python3\.2 or python3\.1 on PATH"):
        generate.generate(tmp_path)
    (tmp_path / "python3.1").symlink_to(sys.executable)
    assert generate.compiler_python() == (str(tmp_path / "python3.1"), "3.1")


@pytest.mark.suite("long")
def test_committed_stubs_enums_and_errors_match_their_sources(generate: Any, tmp_path: Path) -> None:
    try:
        generate.generate(tmp_path)
    except generate.NoCompiler as missing:
        pytest.skip(str(missing))

    fresh = {path.relative_to(tmp_path): path.read_bytes() for path in tmp_path.rglob("*.py*")}
    paths = [path for directory in GENERATED for path in directory.rglob("*.py*") if is_generated(path)]
    paths += [PACKAGE / "model" / "errors.py", PACKAGE / "client" / "errors.py"]
    committed = {path.relative_to(ROOT / "src"): path.read_bytes() for path in paths if path.suffix != ".pyc"}
    assert sorted(fresh) == sorted(committed)
    assert not [str(path) for path in fresh if fresh[path] != committed[path]], "run: python proto/generate.py"


def run_tool(*arguments: str) -> None:
    done = subprocess.run([sys.executable, "-m", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(arguments)}\n{done.stdout}{done.stderr}"


def test_ruff_finds_nothing() -> None:
    run_tool("ruff", "check", "--quiet", ".")


def test_ruff_would_format_nothing_otherwise() -> None:
    run_tool("ruff", "format", "--quiet", "--check", ".")


def test_strict_types_hold() -> None:
    run_tool("mypy", "--strict")


@pytest.mark.parametrize("directory", ["src", "proto", "bench", "tests", "cluster", "examples", "docs"])
def test_files_have_a_docstring_and_stay_below_the_line_limit(directory: str) -> None:
    problems = []
    for path in own_python_files(directory):
        text = path.read_text()
        is_product_package = path.is_relative_to(PACKAGE) and not any(map(path.is_relative_to, GENERATED))
        is_empty_package = path.name == "__init__.py" and not text.strip() and not is_product_package
        # The name of a unit test of one layer says all: which module it is about.
        is_mirror = path.parent.parent.is_relative_to(ROOT / "tests" / "unit")
        if not is_empty_package and not is_mirror and not ast.get_docstring(ast.parse(text)):
            problems.append(f"{relative(path)} has no docstring")
        if text.count("\n") >= MAX_LINES:
            problems.append(f"{relative(path)} has {text.count(chr(10))} lines, the most is {MAX_LINES - 1}")
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize(
    ("rest", "is_refused"),
    [("", True), (": fix this", True), (" handle the retry", True), (": retries are not bounded", False)],
)
def test_a_todo_without_its_gap_is_noticed(rest: str, is_refused: bool) -> None:
    assert bool(UNEXPLAINED_MARKER.search("# TO" + "DO" + rest)) == is_refused


def test_every_todo_names_its_gap() -> None:
    found = [
        f"{relative(path)}:{number}"
        for path in text_files()
        for number, line in enumerate(path.read_text(errors="replace").splitlines(), 1)
        if UNEXPLAINED_MARKER.search(line)
    ]
    assert not found, "\n".join(found)


@pytest.mark.suite("long")
@pytest.mark.skipif(
    shutil.which("git") is None or not (ROOT / ".git").exists(), reason="git or its checkout is missing"
)
def test_the_top_level_holds_only_what_a_newcomer_expects() -> None:
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert {line.split("/")[0] for line in listed.splitlines()} <= TOP_LEVEL


def test_the_raft_library_is_the_exact_version_whose_private_names_are_overridden() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    pins = [line for line in project["dependencies"] if line.startswith("pysyncobj")]
    assert pins == ["pysyncobj==0.3.17"]
    assert importlib.metadata.version("pysyncobj") == "0.3.17"


def test_the_changelog_and_the_package_agree_on_the_version() -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert importlib.metadata.version("raftsched") == version
    headings = re.findall(r"^## (.+)$", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    # The newest heading may be the release in preparation.
    assert version in headings[:2]


@pytest.mark.parametrize(
    "script",
    [
        # .ci/venv is sourced, not run.
        *(
            relative(path)
            for path in sorted(ROOT.glob(".ci/*"))
            if path.is_file() and not path.suffix and path.name != "venv"
        ),
        *("tests/run", "clients/generate", "cluster/demo", "docs/build"),
    ],
)
def test_scripts_can_be_run_and_parse(script: str) -> None:
    path = ROOT / script
    assert path.stat().st_mode & 0o111, f"{script} is not executable"
    assert subprocess.run(["bash", "-n", str(path)], check=False).returncode == 0
