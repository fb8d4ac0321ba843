"""An argument or a result arrives equal to what was sent, or is refused."""

import json
import math
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from decimal import Decimal
from random import Random
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar
from zoneinfo import ZoneInfo

import pytest
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    Field,
    PlainSerializer,
    PrivateAttr,
    RootModel,
    SerializeAsAny,
    model_validator,
)
from typing_extensions import TypedDict

from raftsched.client import InvalidField, PlainFailure
from raftsched.client.messages import convert
from raftsched.client.messages.failure_reports import report_of
from raftsched.client.messages.task_payloads import has_equal_arguments
from tests.unit.client.tasks.echo import Cat, Picture, echo_of, run
from tests.unit.client.tasks.generated_types import comparable, generate

T = TypeVar("T")


def check_generated_type(seed: int, outcomes: Counter[str]) -> None:
    generated = generate(Random(seed))
    echo, sent = echo_of(generated.annotation), []
    for pick in range(3):
        value, shuffled = (generated.value(Random(seed + pick), Random(order)) for order in (1, 2))
        try:
            result = echo._body.codec.encode_result(value)
        except PlainFailure:
            assert not generated.is_faithful
        else:
            assert comparable(echo.decode_result(result or b"")) == comparable(value)
        refusals = []
        for one in (value, shuffled):
            try:
                spec = echo.prepare(one).spec
            except InvalidField as error:
                assert not generated.is_faithful
                outcomes["refused"] += 1
                refusals.append(str(error))
                continue
            outcomes["arrived"] += 1
            assert comparable(echo.arguments(spec.payload)["value"]) == comparable(one)
            sent.append((one, spec))
        # Both arrive or neither, unless a set's order decides its type, as in `tuple[str, datetime] | frozenset[str]`.
        assert len(refusals) != 1 or "set would arrive as a" in refusals[0]
    for value, spec in sent:
        for other, stored in sent:
            ours, theirs = convert.job_message(spec, ""), convert.job_message(stored, "")
            assert has_equal_arguments(ours, spec.payload.rules, theirs) == (comparable(value) == comparable(other))


@pytest.mark.suite("long")
@pytest.mark.parametrize("seeds", [range(150), pytest.param(range(150, 5_000), marks=pytest.mark.soak)], ids=len)
def test_values_of_generated_types_arrive_equal_or_are_refused(seeds: range) -> None:
    outcomes: Counter[str] = Counter()
    for seed in seeds:
        try:
            check_generated_type(seed, outcomes)
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
    assert min(outcomes["arrived"], outcomes["refused"]) > len(seeds)


class Purge(BaseModel):
    dry_run: bool = Field(False, serialization_alias="dryRun")


class Hidden(BaseModel):
    dry_run: bool = Field(False, exclude=True)
    notes: dict = {}
    when: str | date = ""
    _attempt: int = PrivateAttr(0)

    def again(self) -> "Hidden":
        self._attempt += 1
        return self


class Address(TypedDict):
    city: str


class Page(BaseModel, Generic[T]):
    items: list[T]


class Point(NamedTuple):
    x: int
    cat: Cat


@dataclass(frozen=True, eq=False)
class Tag:
    name: str


@dataclass
class Kitten(Cat):
    weeks: int = 0


@dataclass
class Ticket:
    number: int = field(init=False, default=0)


def numbered(number: int) -> Ticket:
    ticket = Ticket()
    ticket.number = number
    return ticket


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Purge, Purge(dry_run=True)),
        (Page[int], Page[int](items=[1])),
        (RootModel[set[str]], RootModel[set[str]]({"b", "a"})),
        (Point, Point(1, Cat("Tom"))),
        (list[Cat | Kitten], [Cat("Tom"), Kitten("Tom", 3)]),
        (Sequence[int], [1, 2]),
        (OrderedDict[str, int], OrderedDict(b=1, a=2)),
        (set[frozenset[str]], {frozenset("abc"), frozenset("de")}),
        (float, 2**53),
    ],
)
def test_a_value_arrives_equal(annotation: Any, value: Any) -> None:
    echo = echo_of(annotation)
    payload = echo.prepare(value).spec.payload
    assert echo.arguments(payload)["value"] == run(echo, payload) == value


def test_values_arrive_that_are_not_equal_even_to_their_own_copy() -> None:
    def arrived(annotation: Any, value: Any) -> Any:
        echo = echo_of(annotation)
        return run(echo, echo.prepare(value).spec.payload)

    repeated_hour = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    assert arrived(datetime, repeated_hour).timestamp() == repeated_hour.timestamp()
    assert math.isnan(arrived(float, math.nan))
    assert {tag.name for tag in arrived(set[Tag], {Tag("a"), Tag("b")})} == {"a", "b"}
    assert list(arrived(Iterable[Purge], iter([Purge(dry_run=True)]))) == [Purge(dry_run=True)]


@pytest.mark.parametrize(
    ("annotation", "value", "place"),
    [
        (Hidden, Hidden(dry_run=True), "value.dry_run"),
        (Hidden, Hidden(notes={"key": b"abcd"}), "value.notes.key"),
        (Hidden, Hidden(notes={"key": 1}, when=date(2026, 1, 1)), "value.when"),
        (Hidden, Hidden().again(), "value._attempt"),
        (Ticket, numbered(7), "value.number"),
        (Cat, Kitten("Tom", 3), "value"),
        (SerializeAsAny[Cat], Kitten("Tom", 3), "value"),
        (list[Cat | None], [Cat("Tom"), Kitten("Tom", 3)], "value.1"),
        (list[Annotated[Decimal, PlainSerializer(float)]], [Decimal(1) / 3], "value.0"),
        (Annotated[int, AfterValidator(lambda cents: 100 * cents)], 1, "value"),
        (Any, b"abcd", "value"),
        (Any, (1, {b"abcd"}), "value.1"),
        (dict, {"ratio": math.nan}, "value.ratio"),
        (dict, {1: "a", "1": "b"}, "value"),
        (Address, {"city": "Ulm", "street": "Hafengasse"}, "value"),
        (float, 2**53 + 1, "value"),
        (Sequence[Hidden], (Hidden(dry_run=True),), "value.0.dry_run"),
        (list[int] | tuple[int, ...], (1,), "value"),
        (set[str | date], {date(2026, 1, 1)}, "value"),
    ],
)
def test_a_value_that_would_change_is_refused(annotation: Any, value: Any, place: str) -> None:
    echo = echo_of(annotation)
    with pytest.raises(InvalidField, match=rf"^value: .* would arrive .*: at {place};"):
        echo.prepare(value)
    with pytest.raises(PlainFailure, match="would arrive") as failed:
        echo._body.codec.encode_result(value)
    assert failed.value.permanent


@pytest.mark.parametrize(
    ("annotation", "value", "arrived"),
    [
        (Any, (1, date(2026, 1, 1)), [1, "2026-01-01"]),
        (dict, {1: {"a"}}, {"1": ["a"]}),
        (set, {date(2026, 1, 1)}, {"2026-01-01"}),
        (Any, deque([1]), [1]),
        (Any, Decimal("9.99"), "9.99"),
        (Sequence, (date(2026, 1, 1),), ["2026-01-01"]),
    ],
)
def test_a_wide_annotation_refuses_an_argument_and_converts_a_result(
    annotation: Any, value: Any, arrived: Any, caplog: pytest.LogCaptureFixture
) -> None:
    echo = echo_of(annotation)
    with pytest.raises(InvalidField, match="would arrive"):
        echo.prepare(value)
    assert not caplog.text
    for _ in range(2):
        assert echo.decode_result(echo._body.codec.encode_result(value)) == arrived
    assert caplog.text.count("annotate it with its exact type") == 1


@pytest.mark.parametrize(
    ("annotation", "value", "arrived"),
    [
        (Any, (1, {"a": (2, ())}), [1, {"a": [2, []]}]),
        (Sequence[Cat] | None, (Cat("Tom"),), [Cat("Tom")]),
        (dict[str, Sequence[Sequence[int]]], {"a": ((1,), ())}, {"a": [[1], []]}),
    ],
)
def test_a_tuple_may_arrive_as_a_list(
    annotation: Any, value: Any, arrived: Any, caplog: pytest.LogCaptureFixture
) -> None:
    echo = echo_of(annotation)
    assert echo.arguments(echo.prepare(value).spec.payload) == {"value": arrived}
    assert echo.decode_result(echo._body.codec.encode_result(value)) == arrived
    assert not caplog.text


def test_a_tuple_for_a_sequence_is_a_valid_default_and_result() -> None:
    @dataclass
    class Mail:
        copies: Sequence[str] = ()

    echo = echo_of(Mail)
    assert run(echo, echo.prepare(Mail()).spec.payload) == Mail([])
    assert echo_of(Sequence[int])._body.codec.encode_result((1, 2)) == b"[1,2]"


def test_sets_are_sorted_and_dicts_keep_their_order() -> None:
    payload = echo_of(dict[str, set[int]]).prepare({"b": {16, 8, 0}, "a": set()}).spec.payload
    assert payload == b'{"value":{"b":[0,8,16],"a":[]}}'


class Lenient(BaseModel, extra="ignore"):
    name: str


class Open(BaseModel, extra="allow"):
    cat: Cat | None = None


class Renamed(BaseModel):
    name: str = Field(validation_alias=AliasChoices("name", "title", AliasPath("names", 0)))


class Migrated(BaseModel):
    name: str

    @model_validator(mode="before")
    @classmethod
    def from_title(cls, fields: Any) -> Any:
        return {"name": fields.get("title", fields.get("name"))}


class Card(BaseModel):
    kind: Literal["card"]
    digits: int = 0


class Cash(BaseModel):
    kind: Literal["cash"]


@pytest.mark.parametrize(
    ("annotation", "value", "unknown"),
    [
        (Cat, {"name": "Tom", "weeks": 3}, "value.weeks"),
        (dict[str, list[Cat | None]], {"a": [None, {"name": "Tom", "weeks": 3}]}, "value.a.1.weeks"),
        (Point, [1, {"name": "Tom", "weeks": 3}], "value.1.weeks"),
        (Address, {"city": "Ulm", "street": "Hafengasse"}, "value.street"),
        (Purge, {"dryRun": True}, "value.dryRun"),
        (Open, {"cat": {"name": "Tom", "weeks": 3}}, "value.cat.weeks"),
        (Annotated[Card | Cash, Field(discriminator="kind")], {"kind": "cash", "digits": 4}, "value.digits"),
        (Purge, {"dryRun": False}, None),
        (Lenient, {"name": "Tom", "weeks": 3}, None),
        (Open, {"weeks": 3}, None),
        (Renamed, {"title": "Tom"}, None),
        (Renamed, {"names": ["Tom"]}, None),
        (Migrated, {"title": "Tom"}, None),
        (Picture, {"content": "", "size_bytes": 1}, None),
        (Cat | dict[str, Any], {"name": "Tom", "weeks": 3}, None),
    ],
)
def test_a_worker_drops_no_field_unless_its_class_says_so(annotation: Any, value: Any, unknown: str | None) -> None:
    echo, payload = echo_of(annotation), json.dumps({"value": value}).encode()
    if unknown is None:
        assert list(echo.arguments(payload)) == ["value"]
        return
    with pytest.raises(PlainFailure, match=f"{unknown}: there is no such parameter or field") as failed:
        run(echo, payload)
    assert report_of(failed.value).snooze
