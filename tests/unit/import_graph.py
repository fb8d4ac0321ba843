"""Finds out what the package's modules import, by reading their source."""

import ast
import functools
from collections.abc import Collection, Iterator
from pathlib import Path

from tests.released.releases import ROOT

PACKAGE = ROOT / "src" / "raftsched"


def module_of(path: Path) -> str:
    return ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")


MODULES = {module_of(path): path for path in PACKAGE.rglob("*.py")}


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


@functools.cache
def imports_of(module: str) -> list[str]:
    """Returns the module's package and its unguarded imports. For a name in one of our modules, that is the module."""
    names = [module.rpartition(".")[0], *unguarded_imports([*ast.parse(MODULES[module].read_bytes()).body])]
    return [
        name.rpartition(".")[0] if name.startswith("raftsched.") and name not in MODULES else name
        for name in names
        if name
    ]


def with_imports(modules: Collection[str]) -> set[str]:
    """Returns these modules, and those of the package that they import, also indirectly."""
    seen, waiting = {*modules}, [*modules]
    while waiting:
        found = {name for name in imports_of(waiting.pop()) if name in MODULES} - seen
        seen |= found
        waiting += found
    return seen


def sdk_modules() -> list[str]:
    """Returns the modules that applications use without the extra `server`."""
    packages = ("celery", "cli.host.", "cli.worker", "client", "django", "outbox")
    entries = ["raftsched.__main__", "raftsched.pytest_plugin", "raftsched.testing"]
    return entries + [module for module in MODULES if module.removeprefix("raftsched.").startswith(packages)]
