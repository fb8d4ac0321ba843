"""A method's async twin has one spelling: the plain name blocks, and the name with the prefix `a` is awaited."""

import inspect
import keyword

from raftsched import client, outbox, testing

CLASSES = [
    value
    for package in (client, outbox, testing)
    for name in package.__all__
    if inspect.isclass(value := getattr(package, name)) and value is not client.Client
]
# These have no blocking twin. `serve` differs from `run` in more than that, and the others are internal.
ONLY_AWAITED = {"App.serve", "Context.begin_run", "Context.conclude_run"}


def twin_of(name: str) -> str:
    return f"a{name}_" if keyword.iskeyword(f"a{name}") else f"a{name}"


def test_every_coroutine_method_is_the_twin_of_a_blocking_method() -> None:
    odd = set()
    for kind in CLASSES:
        methods = {
            name: method for name, method in inspect.getmembers(kind, inspect.isfunction) if not name.startswith("_")
        }
        awaited = {name for name, method in methods.items() if inspect.iscoroutinefunction(method)}
        suffixed = {name for name in methods if name.endswith(("_async", "_sync"))}
        twins = {twin_of(name) for name in methods.keys() - awaited}
        odd |= {f"{kind.__name__}.{name}" for name in (awaited - twins) | suffixed}
    assert odd == ONLY_AWAITED
