"""Generates random annotations, and values of them."""

import dataclasses
import math
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Annotated, Any, NamedTuple
from uuid import UUID

from pydantic import AfterValidator, BaseModel, Field, PlainSerializer, create_model
from typing_extensions import TypedDict


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


class Generated(NamedTuple):
    annotation: Any
    # Makes a value. Equal seeds of the first argument give equal values, and the second shuffles sets and keys.
    value: Callable[[Random, Random], Any]
    # Whether every value can arrive equal, so that no refusal is right.
    is_faithful: bool = True


def one_of(annotation: Any, *values: Any, is_faithful: bool = True) -> Generated:
    return Generated(annotation, lambda pick, _: pick.choice(values), is_faithful)


NOON = datetime(2026, 3, 1, 12, 0, 0, 5, tzinfo=UTC)
HASHABLE = [
    one_of(int, 0, 8, 16, -1, 2**80),
    one_of(str, "", "a", "ü", "1", "2026-01-01", "NaN"),
    one_of(Decimal, Decimal("1.50"), Decimal("0.10000000000000000000000001"), Decimal("1E+3")),
    one_of(date, date(2026, 1, 1), date(1815, 12, 10)),
    one_of(UUID, UUID(int=1), UUID(int=9)),
    one_of(Colour, *Colour),
]
LEAVES = [
    *HASHABLE,
    one_of(bool, True, False),
    one_of(float, 0.1, -0.0, 1e300),
    one_of(datetime, NOON, NOON.replace(tzinfo=None), NOON.astimezone(timezone(timedelta(hours=5.5)))),
    one_of(timedelta, timedelta(days=400, microseconds=1), timedelta(seconds=-1)),
    one_of(Any, None, 1, "a", {"b": [1.5, True], "a": None}),
    one_of(float | None, math.nan, math.inf, None, is_faithful=False),
    one_of(bytes, b"abcd", b"\xff\x00", is_faithful=False),
    one_of(Any, b"abcd", {"a": [b"x"]}, math.nan, [math.inf], {1: "a", "1": "b"}, is_faithful=False),
    one_of(Annotated[Decimal, PlainSerializer(float)], Decimal("0.5"), Decimal(1) / 3, is_faithful=False),
    one_of(Annotated[str, PlainSerializer(str.upper)], "A", "b", is_faithful=False),
    one_of(Annotated[int, AfterValidator(abs)], 0, 3),
    one_of(datetime, NOON.astimezone(timezone(timedelta(seconds=3_208))), is_faithful=False),
]
# The options of a class's field, each with whether it is harmless.
FIELD_OPTIONS = [
    *[(lambda _: {}, True)] * 4,
    (lambda name: {"alias": name.upper()}, False),
    (lambda name: {"serialization_alias": name.upper()}, False),
    (lambda name: {"validation_alias": name.upper()}, False),
    (lambda _: {"exclude": True}, False),
]


def generate(random: Random, depth: int = 3) -> Generated:
    if depth == 0 or random.random() < 0.15:
        return random.choice(LEAVES)
    return random.choice((_list, _tuple, _dict, _set, _union, _class, _class, _class))(random, depth - 1)


def _list(random: Random, depth: int) -> Generated:
    item = generate(random, depth)
    return Generated(
        list[item.annotation], lambda pick, order: [item.value(pick, order) for _ in range(2)], item.is_faithful
    )


def _tuple(random: Random, depth: int) -> Generated:
    one, two = generate(random, depth), generate(random, depth)
    return Generated(
        tuple[one.annotation, two.annotation],
        lambda pick, order: (one.value(pick, order), two.value(pick, order)),
        one.is_faithful and two.is_faithful,
    )


def _dict(random: Random, depth: int) -> Generated:
    key, item = random.choice(HASHABLE), generate(random, depth)

    def value(pick: Random, order: Random) -> Any:
        items = list({key.value(pick, order): item.value(pick, order) for _ in range(3)}.items())
        return dict(order.sample(items, len(items)))

    return Generated(dict[key.annotation, item.annotation], value, item.is_faithful)


def _set(random: Random, _depth: int) -> Generated:
    kind, item = random.choice((set, frozenset)), random.choice(HASHABLE)
    return Generated(
        kind[item.annotation], lambda pick, order: kind(order.sample([item.value(pick, order) for _ in range(4)], 4))
    )


def _union(random: Random, depth: int) -> Generated:
    members = [generate(random, depth) for _ in range(2)]
    # Any would allow plain JSON in place of the other member, which is tested separately.
    if any("Any" in repr(member.annotation) or _has_class(member) for member in members):
        members = [members[0], one_of(None, None)]
    annotation = members[0].annotation | members[1].annotation
    return Generated(annotation, lambda pick, order: pick.choice(members).value(pick, order), is_faithful=False)


def _has_class(member: Generated) -> bool:
    return "Generated" in repr(member.annotation)


def _class(random: Random, depth: int) -> Generated:
    """Generates a model, a dataclass or a TypedDict. The fields of the first two have defaults, which hide a loss."""
    members = {name: generate(random, depth) for name in "abc"[: random.randint(1, 3)]}
    options = {name: random.choice(FIELD_OPTIONS) for name in members}
    types = {name: Annotated[members[name].annotation, Field(**make(name))] for name, (make, _) in options.items()}
    form = random.choice(("model", "dataclass", "typed dict"))
    if form == "model":
        kind = create_model("GeneratedModel", **{name: (annotation, None) for name, annotation in types.items()})
    elif form == "dataclass":
        fields = [(name, one, dataclasses.field(default=None, compare=name != "b")) for name, one in types.items()]
        kind = dataclasses.make_dataclass("GeneratedDataclass", fields, eq=random.random() < 0.7)
    else:
        kind = TypedDict("GeneratedDict", types, total=False)

    def value(pick: Random, order: Random) -> Any:
        values = {name: member.value(pick, order) for name, member in members.items()}
        if form != "model":
            return kind(**values)
        return kind.model_construct().model_copy(update=values)

    is_harmless = all(harmless for _, harmless in options.values())
    return Generated(kind, value, is_harmless and all(member.is_faithful for member in members.values()))


def comparable(value: Any) -> Any:
    """Returns a form of the value whose `==` covers every field, and finds NaN equal to itself."""
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
        return type(value), comparable(vars(value))
    if isinstance(value, dict):
        return {key: comparable(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value), [comparable(item) for item in value]
    return (float, "nan") if isinstance(value, float) and math.isnan(value) else value
