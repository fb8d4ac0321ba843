"""From Python 3.14 on, an annotation may name a class that is defined later, or only for the type checker."""

import re
import sys
from typing import Any

import pytest

from raftsched.client import InvalidField
from raftsched.testing import LocalCluster
from tests.unit.pages import ROOT

PROGRAM = """
import functools
from dataclasses import dataclass
from typing import TYPE_CHECKING

from raftsched.client import Worker, current_context

if TYPE_CHECKING:
    from payments import Gateway
    from raftsched.client import Context

app, seen = Worker(), []

def traced(function):
    @functools.wraps(function)
    def wrapper(*args: Gateway, **kwargs: Gateway) -> Gateway:
        return function(*args, **kwargs)
    return wrapper

@app.on_start
def connect(gateway: Gateway = None) -> Gateway:
    seen.append("hook")

@app.middleware
def around(context: Context) -> Gateway:
    yield

@app.handler("plain")
def handle(context: Context, payload: bytes) -> Gateway:
    seen.append("handler")

@app.handler("decorated")
@traced
def handle_traced(context: Context):
    seen.append("decorated")

def pack(gateway: Gateway, order: Order) -> list[Line]:
    return order.lines

class Shop:
    gateway: Gateway

    @traced
    def count(self, gateway: functools.partial.Missing[int]) -> Line:
        return Line(2)

@app.task(name="ship")
@traced
def ship(order: Order) -> Line:
    context = current_context()
    steps = context.step("pack", pack, None, order), context.step("count", Shop().count, None)
    seen.append((*steps, context.wait(signal="go", kind=Order)))
    return Line(3)

@Worker().task(name="charge")
def charge(gateway: Gateway) -> None: ...

@dataclass
class Order:
    lines: list[Line]

@dataclass
class Line:
    count: int
"""


@pytest.fixture
def shop(monkeypatch: pytest.MonkeyPatch) -> Any:
    module = type(sys)("deferred_shop")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    # Before Python 3.14, the same program needs the import.
    future = "from __future__ import annotations" if sys.version_info < (3, 14) else ""
    exec(future + PROGRAM, vars(module))
    return module


def test_handlers_hooks_and_middleware_need_no_annotation(shop: Any) -> None:
    with LocalCluster(shop.app) as cluster:
        cluster.client.create("plain")
        cluster.client.create("decorated")
        cluster.run_until_idle()
    assert sorted(shop.seen) == ["decorated", "handler", "hook"]


def test_tasks_steps_and_signals_get_classes_that_are_defined_later(shop: Any) -> None:
    order = shop.Order([shop.Line(1)])
    with LocalCluster(shop.app) as cluster:
        sent = shop.ship.send(order)
        cluster.run_until_idle()
        cluster.client.signal(sent.job_id, "go", order)
        cluster.run_until_idle()
        assert sent.result() == shop.Line(3)
    assert shop.seen[-1] == ([shop.Line(1)], shop.Line(2), order)


def test_a_task_names_the_class_that_it_needs_at_run_time(shop: Any) -> None:
    with LocalCluster(), pytest.raises(InvalidField, match=r"needed at run time.*'Gateway'"):
        shop.charge.send(None)


def test_only_the_helper_reads_the_annotations_of_an_application() -> None:
    reads = re.compile(r"\.((signature|get_annotations|getfullargspec)\(|__annotations__(?! = ))")
    package = ROOT / "src" / "raftsched"
    found = {one.relative_to(package).as_posix() for one in package.rglob("*.py") if reads.search(one.read_text())}
    # The others read only the package's own functions and classes.
    assert found <= {"common/annotations.py", "cli/bulk/options.py", "client/sync.py", "client/tasks/task.py"}
