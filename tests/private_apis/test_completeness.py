"""Every private name of another library that the package uses has a test in this directory."""

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

from tests.unit.pages import ROOT

PRIVATE = re.compile(r"_[A-Za-z]\w*(?<!__)")
# Their libraries' manuals describe these, despite the underscore.
DOCUMENTED = {"_asdict", "_current_frames", "_exit", "_fields", "_getframe", "_make", "_replace", "_thread"}
# Only one release of each is allowed, and the tests of the layer cover it. These layers are not searched.
PINNED = {"lmdb": ("store", "state"), "pysyncobj": ("raft",)}
WITH_NAMES = {ast.Call, ast.Import, ast.ImportFrom}


def may_be_private(node: ast.AST) -> bool:
    """This quick test spares most nodes the slow patterns."""
    fields = vars(node)
    return "_" in (fields.get("id") or fields.get("attr") or fields.get("name") or "")[:1] or type(node) in WITH_NAMES


def defined_names(nodes: list[ast.AST]) -> Iterator[str]:
    for node in nodes:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                yield name
            case ast.Name(name, ast.Store()) | ast.Attribute(ast.Name("self" | "cls"), name, ast.Store()):
                yield name


def used_names(nodes: list[ast.AST]) -> Iterator[str]:
    for node in nodes:
        match node:
            case ast.Attribute(attr=name):
                yield name
            case ast.Call(ast.Name("getattr" | "hasattr" | "setattr"), [_, ast.Constant(str(name)), *_]):
                yield name
            case ast.ImportFrom(str(module), aliases) if not module.startswith("raftsched"):
                yield from (*module.split("."), *(alias.name for alias in aliases))
            case ast.Import(aliases):
                yield from (part for alias in aliases for part in alias.name.split("."))


def test_each_foreign_private_name_is_tested_here() -> None:
    """The search cannot see a name that the package defines too, such as `_pool`, nor an overridden method."""
    package, here = ROOT / "src" / "raftsched", Path(__file__)
    skipped = [package / name for names in (("v1", "internal"), *PINNED.values()) for name in names]
    paths = [path for path in (ROOT / "src").rglob("*.py") if not any(map(path.is_relative_to, skipped))]
    known, users = set(DOCUMENTED), {}
    for path in paths:
        nodes = [*filter(may_be_private, ast.walk(ast.parse(path.read_text())))]
        known.update(defined_names(nodes))
        users |= dict.fromkeys(filter(PRIVATE.fullmatch, used_names(nodes)), str(path.relative_to(ROOT)))
    for path in set(here.parent.glob("*.py")) - {here}:
        known.update(re.findall(r"\w+", path.read_text()))
    assert not {name: user for name, user in users.items() if name not in known}


def test_the_libraries_of_the_other_layers_are_pinned() -> None:
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    assert PINNED.keys() <= {one.partition("==")[0] for one in dependencies}


def test_the_list_that_runs_on_each_python_has_these_tests_and_no_stale_entry() -> None:
    entries = [line for line in (ROOT / "tests" / "sdk.txt").read_text().splitlines() if not line.startswith("#")]
    assert str(Path(__file__).parent.relative_to(ROOT)) in entries
    for path, _, function in (entry.partition("::") for entry in entries):
        assert (ROOT / path).exists(), path
        assert not function or f"def {function}(" in (ROOT / path).read_text(), function
