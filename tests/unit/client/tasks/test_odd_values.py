"""Whatever the annotation and the way in, a value arrives equal, or is refused with advice that works."""

import dataclasses
import math
import re
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import IntEnum, StrEnum
from fractions import Fraction
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np
import pytest
from django.utils.functional import lazystr
from django.utils.safestring import SafeString
from pydantic import BaseModel

from raftsched.client import App, InvalidField, JobSpec, current_context
from raftsched.client.attempt.family import _signal_value
from raftsched.client.calls.child_calls import signal_request
from raftsched.client.tasks.body import result_codec
from raftsched.testing import LocalCluster
from raftsched.v1.child_pb2 import JournalEntry
from tests.unit.client.tasks.echo import Cat, echo_of
from tests.unit.client.tasks.generated_types import Colour


class Status(StrEnum):
    PAID = "paid"


class Level(IntEnum):
    HIGH = 3


class Invoice(BaseModel):
    total: Decimal


class Rows(list):
    pass


@dataclass
class Box:
    content: Any


@dataclass
class Kitten(Cat):
    weeks: int = 0


Pair = namedtuple("Pair", "left right")

PRICE = Decimal("9.99")
NINE = datetime(2030, 1, 7, 9, tzinfo=ZoneInfo("Europe/Berlin"))
# These equal their plain JSON.
PLAIN = [None, True, 0, -(2**200), 0.1, "", "9.99", "ü", Status.PAID, Level.HIGH, SafeString("<b>"), np.float64(0.5)]
# These need their own class as the annotation.
TYPED = [
    *(PRICE, Decimal(2), UUID(int=7), NINE, NINE.astimezone(UTC), NINE.date(), time(9), timedelta(days=1)),
    *(Colour.RED, b"abcd", b"\xff", Path("/a"), Fraction(1, 3), math.inf, math.nan),
    *(Invoice(total=PRICE), Cat("Tom"), Kitten("Tom", 3), Pair(1, 2), frozenset({1}), {"a"}, deque([1])),
]
ODD = [10**5_000, "\ud800", lazystr("text"), np.int64(3), np.float32(0.1), np.bool_(True), bytearray(b"a"), range(2)]
KEYS = ["a", "1", 1, 2.5, None, True, Status.PAID, Level.HIGH, PRICE, NINE, UUID(int=7), (1, 2)]
WIDE = [Any, object, dict, list, tuple, set, Sequence, Mapping, dict[str, Any], list[Any], Box, Cat]
WIDE += [int | str | None, float | str, float, str, int, str | Decimal, list | dict, Decimal | Any]


def generated(random: Random, leaves: list[Any], *, is_plain: bool = False, depth: int = 2) -> Any:
    if depth == 0 or random.random() < 0.3:
        return random.choice(leaves)
    items = [generated(random, leaves, is_plain=is_plain, depth=depth - 1) for _ in range(random.randrange(3))]
    mapping = dict(zip(random.sample(KEYS[:2] if is_plain or random.random() < 0.5 else KEYS, 2), items, strict=False))
    forms = [items, tuple(items), Rows(items), mapping, OrderedDict(mapping), defaultdict(list, mapping)]
    forms += [Counter(dict.fromkeys(mapping, 40))]
    return random.choice(forms if is_plain else [*forms, deque(items), set(mapping), Box(items), Pair(items, 1)])


def is_equal(sent: Any, arrived: Any) -> bool:
    """Like `==`, but NaN equals itself, a time needs its zone, and a tuple may have become a list."""
    if isinstance(sent, Box):
        return isinstance(arrived, Box) and is_equal(sent.content, arrived.content)
    if isinstance(sent, dict):
        pairs = zip(sent.items(), arrived.items(), strict=True) if isinstance(arrived, dict) else None
        return pairs is not None and len(sent) == len(arrived) and all(is_equal(*pair) for pair in pairs)
    if isinstance(sent, list | tuple | deque):
        is_related = isinstance(sent, type(arrived)) or (type(sent), type(arrived)) == (tuple, list)
        return is_related and len(sent) == len(arrived) and all(map(is_equal, sent, arrived))
    if isinstance(sent, datetime):
        return sent == arrived and str(sent.tzinfo) == str(arrived.tzinfo)
    if isinstance(sent, float) and math.isnan(sent):
        return isinstance(arrived, float) and math.isnan(arrived)
    return bool(sent == arrived)


def as_argument(annotation: Any) -> Callable[[Any], Any]:
    echo = echo_of(annotation)

    def pass_on(value: Any) -> Any:
        payload = echo.prepare(value).spec.payload
        try:
            return echo.arguments(payload)["value"]
        except InvalidField as error:
            pytest.fail(f"the receiver has refused it: {error}")

    return pass_on


def as_signal(kind: Any = None) -> Callable[[Any], Any]:
    def pass_on(value: Any) -> Any:
        request = signal_request("go", value)
        try:
            entry = JournalEntry(value=request.value, encoding=request.encoding)
            return _signal_value(entry, kind and result_codec(kind, "wait"))
        except InvalidField as error:
            pytest.fail(f"the receiver has refused it: {error}")

    return pass_on


def test_generated_values_arrive_equal_or_are_refused() -> None:
    ways = {repr(one): as_argument(one) for one in WIDE} | {"signal": as_signal()}
    outcomes: Counter[str] = Counter()
    for seed in range(300):
        value = generated(Random(seed), [*PLAIN, *TYPED, *ODD])
        for name, way in ways.items():
            with suppress(InvalidField):
                outcomes["sent"] += 1
                assert is_equal(value, way(value)), f"seed {seed}, as {name}"
                outcomes["arrived"] += 1
    assert 300 < outcomes["arrived"] < outcomes["sent"] - 300


def test_a_value_that_equals_its_json_is_never_refused() -> None:
    ways = [as_argument(Any), as_argument(object), as_signal()]
    for seed in range(300):
        value = generated(Random(seed), PLAIN, is_plain=True)
        assert all(is_equal(value, way(value)) for way in ways), f"seed {seed}"


@pytest.mark.parametrize("value", TYPED, ids=repr)
def test_a_refusal_names_an_annotation_and_a_conversion_that_both_work(value: Any) -> None:
    with pytest.raises(InvalidField) as refused:
        echo_of(Any).prepare(value)
    advice = re.search("annotate it as `(.*)`, or send (.*)$", str(refused.value))
    assert advice, refused.value
    names = {"value": value, "dataclasses": dataclasses, type(value).__name__: type(value)}
    annotation, converted = (eval(text, names) for text in advice.groups())
    assert is_equal(value, as_argument(annotation)(value))
    assert as_argument(Any)(converted) == converted


@pytest.mark.parametrize(
    ("annotation", "value", "advice"),
    [
        (dict, {1: "a"}, "annotate the mapping as `dict[int, ...]`"),
        (float, PRICE, "annotate it as `Decimal` alone, or send float(value)"),
        (Any, lazystr("text"), "str(value) for a lazy string"),
        (str, lazystr("text"), "send str(value)"),
        (Any, np.int64(3), "value.item() for NumPy"),
        (int, np.int64(3), "send int(value)"),
    ],
)
def test_other_refusals_say_what_would_do(annotation: Any, value: Any, advice: str) -> None:
    with pytest.raises(InvalidField, match=re.escape(advice)):
        echo_of(annotation).prepare(value)


@pytest.mark.parametrize("value", [one for one in TYPED if not isinstance(one, float)], ids=repr)
def test_a_signal_keeps_its_classes_without_a_kind_and_with_a_wide_one(value: Any) -> None:
    mixed = {"value": value, "on": date(2030, 1, 7), "count": 3, "note": SafeString("<b>")}
    for kind in (None, Any, dict, dict[str, Any]):
        arrived = as_signal(kind)(mixed)
        assert is_equal(mixed, arrived)
        assert type(arrived["value"]) is type(value)


def test_every_way_in_refuses_a_decimal_without_an_annotation() -> None:
    app, refusals = App(), []

    @app.task
    def bill(price):
        raise AssertionError(price)

    ways = {
        "send": lambda _: bill.send(PRICE),
        "batch": lambda _: app.send_many([bill.prepare(PRICE)]),
        "schedule": lambda _: bill.recurring("daily", cron="@daily").schedule(PRICE),
        "spawn": lambda context: context.spawn([bill.prepare(PRICE)]),
        "generator": lambda context: context.spawn(bill.prepare(PRICE) for _ in "a"),
        "cleanup": lambda context: context.on_cancel("refund", bill.prepare(PRICE)),
        "round": lambda context: context.continue_as_new(flow.prepare("send", PRICE)),
    }

    @app.task
    def flow(way: str, price=None):  # noqa: ARG001
        ways[way](current_context())

    with LocalCluster(app) as cluster:
        cluster.raise_errors = False
        for way in ways:
            flow.send(way)
            refusals += [str(attempt.error) for attempt in cluster.run_until_idle()]
        for way in ("send", "batch", "schedule"):
            with pytest.raises(InvalidField, match="annotate it as `Decimal`"):
                ways[way](None)
    assert len(refusals) == len(ways)
    assert all("a Decimal would arrive as a str: at price" in one for one in refusals), refusals


def test_a_call_that_the_journal_has_answered_is_not_refused() -> None:
    app, billed, is_stored = App(), [], False

    @app.task
    def bill(price):
        billed.append(price)

    def call() -> Any:
        """At first, it is the job that an earlier release has made of this call."""
        return bill.prepare(PRICE) if is_stored else JobSpec(bill.name, payload={"price": "9.99"})

    @app.task
    def flow() -> str:
        context, early = current_context(), bill.prepare(PRICE)
        context.on_cancel("refund", call())
        context.spawn([call()])
        context.wait(signal="go")
        try:
            context.spawn([early], key="new")
        except InvalidField as error:
            return error.field
        return "accepted"

    with LocalCluster(app) as cluster:
        sent = flow.send()
        cluster.run_until_idle()
        is_stored = True
        sent.signal("go")
        cluster.run_until_idle()
        assert (sent.result(0), billed) == ("price", ["9.99"])
