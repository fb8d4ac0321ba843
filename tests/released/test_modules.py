"""The modules of every release keep their import paths and their names, wherever they are now."""

import ast
import importlib
import inspect
import pickle
import re
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from unittest import mock

import pytest

from raftsched import client
from raftsched.client.types import values
from raftsched.common.moved import MOVED
from tests.released.releases import RELEASES, Released

# These functions converted protobuf messages, and were neither exported nor used.
UNUSED_HELPERS = {"caller_value"}


def defined_names(source: bytes) -> Iterator[str]:
    """Yields the names that a module defines or explicitly re-exports."""
    for node in ast.parse(source).body:
        match node:
            case ast.ClassDef(name) | ast.FunctionDef(name) | ast.AsyncFunctionDef(name):
                yield name
            case ast.Assign([ast.Name("__all__")], ast.List(names)):
                yield from map(ast.literal_eval, names)
            case ast.Assign(value=ast.Call(ast.Name("TypeVar" | "ParamSpec"))):
                pass
            case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
                yield name
            case ast.ImportFrom(names=names):
                yield from (one.name for one in names if one.name == one.asname)


def top_modules(release: Released) -> dict[str, set[str]]:
    """Returns the public names of each module at the top of `raftsched` and of `raftsched.client`."""
    with zipfile.ZipFile(release.wheel) as wheel:
        return {
            file.removesuffix(".py").replace("/", "."): {n for n in defined_names(wheel.read(file)) if n[0] != "_"}
            for file in wheel.namelist()
            if re.fullmatch(r"raftsched/(client/)?[a-z]\w*\.py", file)
        }


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_a_released_module_still_has_its_names(release: Released) -> None:
    """The SDK's exports stay in their modules for good, and so do all SDK names of 0.5.0 and later releases."""
    missing = []
    for module, names in top_modules(release).items():
        promises_all = release.has("0.5.0") and module.startswith("raftsched.client.")
        promised = names - UNUSED_HELPERS if promises_all else names & {*client.__all__, "VERSION"}
        # Release 0.3.0 has moved the earlier machinery into packages, and promised the paths of what was left.
        if promised or release.has("0.3.0"):
            missing += [f"{module}.{name}" for name in promised - {*dir(importlib.import_module(module))}]
    assert not missing


def test_only_released_paths_are_kept_and_each_is_the_current_module() -> None:
    assert MOVED.keys() <= {module for release in RELEASES for module in top_modules(release)}
    for released, current in MOVED.items():
        module = importlib.import_module(released)
        assert module is importlib.import_module(current)
        assert module.__name__ == module.__spec__.name == current


def test_the_release_before_the_move_finds_every_class_by_the_module_that_pickles_and_errors_name() -> None:
    (released,) = (top_modules(release) for release in RELEASES if str(release) == "0.5.0")
    for name in {*client.__all__} & set().union(*released.values()):
        if inspect.isclass(kind := getattr(client, name)) and kind.__module__.count(".") == 2:
            assert name in released[kind.__module__]
        else:
            assert not inspect.isclass(kind) or kind.__module__ not in MOVED.values(), name


def test_a_patch_of_a_released_path_reaches_the_current_one() -> None:
    with mock.patch("raftsched.client.values.Job") as patched:
        assert values.Job is patched


def test_inspect_finds_the_source_of_a_moved_class() -> None:
    assert "class JobSpec" in inspect.getsource(client.JobSpec)


def test_each_form_of_import_works_as_the_first_use_of_a_module() -> None:
    program = f"""
import pickle, sys, raftsched
assert not [name for name in sys.modules if name.startswith("raftsched.client")]
assert raftsched.saved_text is sys.modules["raftsched.common.saved_text"]
import raftsched.version
assert raftsched.version.VERSION == raftsched.__version__
from raftsched import descriptors
assert pickle.loads({pickle.dumps(client.RetryPolicy(max_attempts=3))!r}).max_attempts == 3
import raftsched.client.backfills
assert raftsched.client.backfills.Backfill is raftsched.Backfill
from raftsched.client.health import Verdict
from raftsched.client import queues
assert (Verdict, queues.Queue) == (raftsched.Verdict, raftsched.Queue)
assert raftsched.client.explanations.Explanation is raftsched.Explanation
"""
    subprocess.run([sys.executable, "-W", "error", "-c", program], check=True)
