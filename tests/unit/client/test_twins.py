"""A method's async twin has one spelling: the plain name blocks, and the name with the prefix `a` is awaited."""

import inspect
import keyword
import re

import pytest

from raftsched import client, outbox, testing
from raftsched.client import Children, Context, Draining
from tests.unit.pages import ROOT, is_ours

CLASSES = [
    value
    for package in (client, outbox, testing)
    for name in package.__all__
    if inspect.isclass(value := getattr(package, name)) and value is not client.Client
]
# These have no blocking twin. `serve` differs from `run` in more than that, and the others are internal.
ONLY_AWAITED = {"App.serve", "Worker.serve", "Context.begin_run", "Context.conclude_run"}


def twin_of(name: str) -> str:
    return f"a{name}_" if keyword.iskeyword(f"a{name}") else f"a{name}"


# The spellings of releases up to 0.5.0, each with its class and its current name.
RELEASED = [
    *(
        (kind, f"{name}_async", twin_of(name))
        for kind, names in {
            Context: "get_key claim_start spawn wait wait_any patched step",
            Children: "results failed cancel",
            Draining: "wait",
        }.items()
        for name in names.split()
    ),
    *((Context, name, f"aget_{name}") for name in ("upstream_result", "upstream_value")),
    *((Context, f"{name}_sync", f"get_{name}") for name in ("upstream_result", "upstream_value")),
]


@pytest.mark.parametrize(("kind", "released", "current"), RELEASED)
def test_a_released_spelling_is_the_same_method(kind: type, released: str, current: str) -> None:
    assert getattr(kind, released) is getattr(kind, current)


def test_every_coroutine_method_is_the_twin_of_a_blocking_method() -> None:
    odd = set()
    for kind in CLASSES:
        methods = {
            name: method
            for name, method in inspect.getmembers(kind, inspect.isfunction)
            if not name.startswith("_") and (kind, name) not in {row[:2] for row in RELEASED}
        }
        awaited = {name for name, method in methods.items() if inspect.iscoroutinefunction(method)}
        suffixed = {name for name in methods if name.endswith(("_async", "_sync"))}
        twins = {twin_of(name) for name in methods.keys() - awaited}
        odd |= {f"{kind.__name__}.{name}" for name in (awaited - twins) | suffixed}
    assert odd == ONLY_AWAITED


@pytest.mark.suite("long")
def test_the_manual_the_examples_and_the_source_use_no_released_spelling() -> None:
    # The definition of an alias passes.
    spelling = re.compile(rf"\b(?:{'|'.join(name for _, name, _ in RELEASED)})\b(?! = )")
    paths = [path for top in ("docs", "examples", "src") for path in (ROOT / top).rglob("*") if is_ours(path)]
    assert not [
        f"{path.relative_to(ROOT)}: {name}"
        for path in (ROOT / "README.md", *paths)
        if path.suffix in {".md", ".py"} and re.search("sync|upstream_", text := path.read_text())
        for name in spelling.findall(text)
    ]
