"""A datetime keeps its zone and a model its unset fields, in JSON that stays the same for every other reader."""

import json
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from functools import partial
from importlib.resources import files
from time import tzset
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from dateutil import tz
from pydantic import BaseModel, Field, RootModel, TypeAdapter

from raftsched.client import (
    App,
    IdempotencyConflict,
    InvalidField,
    PlainFailure,
    SignalConflict,
    TaskCall,
    current_context,
)
from raftsched.client.calls.child_calls import signal_request
from raftsched.client.flows.values import StepCodec
from raftsched.client.messages.task_payloads import TaskPayload
from raftsched.client.messages.trailers import trailer_data, trailer_of, without_trailer
from raftsched.client.tasks.body import result_codec
from raftsched.client.tasks.differences import parts
from raftsched.testing import LocalCluster
from tests.unit.client.tasks.echo import Cat, echo_of, run

BERLIN = ZoneInfo("Europe/Berlin")
NINE = datetime(2030, 3, 30, 9, tzinfo=BERLIN)
IN_TOKYO = NINE.replace(tzinfo=ZoneInfo("Asia/Tokyo"))


class Patch(BaseModel, frozen=True):
    kind: Literal["patch"] = "patch"
    id: UUID = Field(default_factory=uuid4)
    name: str | None = None
    due: datetime | None = Field(None, alias="dueAt")


class Other(BaseModel):
    kind: Literal["other"] = "other"
    patches: list[Patch] = []


@dataclass(frozen=True, slots=True)
class Visit:
    at: datetime


class Slot(NamedTuple):
    at: datetime
    seats: int


@dataclass
class Kitten(Cat):
    weeks: int = 0


@dataclass
class Basket:
    cat: Cat


def described(value: Any) -> list[Any]:
    return [
        part.model_fields_set
        if isinstance(part, BaseModel)
        else (part.isoformat(), getattr(part.tzinfo, "key", None))
        if isinstance(part, datetime)
        else None
        for part in parts(value)
    ]


def step_codec(annotation: Any) -> StepCodec:
    def step() -> None: ...

    step.__annotations__ = {"return": annotation}
    return StepCodec(step, max_bytes=1 << 20)


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (datetime, NINE),
        (datetime, datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=BERLIN)),
        (datetime, datetime(2030, 3, 31, 2, 30, tzinfo=BERLIN)),
        (Visit | None, Visit(NINE)),
        (Slot, Slot(NINE, 2)),
        (list[datetime], [NINE, NINE.astimezone(UTC), IN_TOKYO, NINE.replace(tzinfo=None)]),
        (frozenset[Visit], frozenset({Visit(NINE)})),
        (dict[datetime, datetime], {NINE: IN_TOKYO}),
        (Counter[datetime], Counter({NINE: 40, NINE + timedelta(hours=1): 2})),
        (dict[str, tuple[datetime, ...]], {"-": (NINE,), "a": ()}),
        (RootModel[list[datetime]], RootModel[list[datetime]]([NINE])),
        (Patch, Patch(name=None)),
        (Annotated[Patch | Other, Field(discriminator="kind")], Patch(dueAt=NINE)),
        (Other, Other(patches=[Patch(), Patch(name="a"), Patch(dueAt=IN_TOKYO)] * 50)),
    ],
)
def test_zones_and_unset_fields_arrive(annotation: Any, value: Any) -> None:
    echo = echo_of(annotation)
    payload = echo.prepare(value).spec.payload
    assert without_trailer(payload) == b'{"value":%s}' % TypeAdapter(annotation).dump_json(value, by_alias=True)
    assert json.loads(payload) == json.loads(without_trailer(payload))
    steps = [codec.decode(codec.encode(value)) for codec in map(step_codec, (annotation, Any))]
    for arrived in (echo.arguments(payload)["value"], run(echo, payload), *steps):
        assert (arrived, described(arrived)) == (value, described(value))


def test_sequences_iterables_and_signals_keep_their_zones() -> None:
    for annotation in (Sequence[datetime], Iterable[datetime]):
        echo = echo_of(annotation)
        assert [one.tzinfo for one in echo.arguments(echo.prepare((NINE,)).spec.payload)["value"]] == [BERLIN]
    assert result_codec(Visit, "wait").decode_signal(signal_request("go", Visit(NINE)).value).at.tzinfo is BERLIN


@pytest.mark.parametrize(
    ("annotation", "value"),
    [(Any, {"at": "09:00"}), (datetime, NINE.astimezone(UTC)), (Cat, Cat("Tom"))],
)
def test_a_value_without_traits_has_no_trailer(annotation: Any, value: Any) -> None:
    assert echo_of(annotation).prepare(value).spec.payload.endswith(b"}")


class Nameless(tzinfo):
    def utcoffset(self, moment: datetime | None) -> timedelta | None:
        return None if moment is None else timedelta(hours=2 if 3 < moment.month < 11 else 1)

    def dst(self, _time: datetime | None) -> None: ...

    def tzname(self, _time: datetime | None) -> None: ...


def test_a_zone_that_cannot_arrive_is_refused() -> None:
    with pytest.raises(InvalidField, match="would lose its time zone, a Nameless"):
        echo_of(datetime).prepare(NINE.replace(tzinfo=Nameless()))
    with pytest.raises(InvalidField, match="a time of day would lose its time zone"):
        echo_of(time).prepare(NINE.timetz())
    with pytest.raises(InvalidField, match="items of a set differ"):
        echo_of(set[datetime]).prepare({NINE, IN_TOKYO})
    with pytest.raises(PlainFailure, match="lacks the time zone 'Mars/Olympus'"):
        echo_of(datetime).arguments(b'{"value":"2030-01-01T00:00:00Z"}' + trailer_of(b'{"value":"Mars/Olympus"}'))


def from_file(key: str | None) -> ZoneInfo:
    with (files("tzdata.zoneinfo.Europe") / "Berlin").open("rb") as file:
        return ZoneInfo.from_file(file, key=key)


@pytest.mark.parametrize("zone", [Nameless(), *map(from_file, (None, "local", "/etc/localtime", "Europe"))], ids=str)
def test_a_zone_without_a_name_is_refused_in_a_send_and_an_offset_in_a_result(zone: tzinfo) -> None:
    nine, echo = NINE.replace(tzinfo=zone), echo_of(datetime)
    for send in (echo.prepare, partial(signal_request, "go")):
        with pytest.raises(InvalidField, match=r"would lose its time zone, .*astimezone\(UTC\)"):
            send(nine)
    steps = [codec.decode(codec.encode(nine)) for codec in map(step_codec, (datetime, Any))]
    for arrived in (echo.decode_result(echo._body.codec.encode_result(nine)), *steps):
        assert arrived.isoformat() == nine.isoformat()


@pytest.fixture(params=["Europe/Berlin", "UTC"])
def host_zone(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        tzset()
        yield
    tzset()


@pytest.mark.usefixtures("host_zone")
@pytest.mark.parametrize("zone", [tz.tzlocal, tz.tzutc])
def test_the_times_of_botocore_are_valid_everywhere_and_the_same_in_every_run(zone: Callable[[], tzinfo]) -> None:
    # The last is in the second pass through Berlin's repeated hour.
    times = [datetime.fromtimestamp(at, zone()) for at in (1_894_000_000, 1_910_000_000, 1_919_295_000)]
    app, seen = App(), []

    def untyped():
        return {"Contents": [{"LastModified": at} for at in times]}

    def wide() -> dict[str, Any]:
        return untyped()

    def exact() -> list[datetime]:
        return times

    @app.task
    def flow(given: list[datetime]) -> list[datetime]:
        context = current_context()
        steps = [context.step(one.__name__, one) for one in (untyped, wide, exact)]
        seen.append([part.isoformat() for part in parts([given, steps]) if isinstance(part, datetime)])
        assert [at.isoformat() for at in context.wait(signal="go")] == seen[0][:3]
        return times

    with LocalCluster(app) as cluster:
        sent = flow.send(times)
        cluster.run_until_idle()
        sent.signal("go", times)
        cluster.run_until_idle()
        assert [at.isoformat() for at in sent.result(0)] == seen[0][:3]
    assert seen == [[at.isoformat() for at in times] * 4] * 2


class LikePytz(tz.tzoffset):
    """pytz has one object for each offset of a zone, so both passes through a repeated hour can be keys."""

    zone = "Europe/Berlin"


def test_the_sender_compares_the_copy_with_its_zones() -> None:
    visits = {datetime(2030, 10, 27, 2, 30, tzinfo=LikePytz(None, offset_s)): 1 for offset_s in (7_200, 3_600)}
    echo = echo_of(dict[datetime, int])
    with pytest.raises(InvalidField, match="a dict with 2 keys would arrive with 1"):
        echo.prepare(visits)
    assert echo.decode_result(echo._body.codec.encode_result(visits)) == visits


def test_other_whitespace_is_no_trailer() -> None:
    for document in (b"{}\n", b"{}\r\n\r\n", b"{}    ", b" "):
        assert (without_trailer(document), trailer_data(document)) == (document, b"")


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (dict, {42: 20}),
        (dict, Counter(a=2)),
        (dict[str, Any], {"on": date(2030, 1, 1), "sizes": (1, 2), "at": NINE}),
        (list, [{1: b"\xff"}]),
        (Sequence[int], (1, 2)),
        (tuple, Slot(NINE, 2)),
        (Cat, Kitten("Tom", 3)),
        (list[Cat], [Cat("Tom"), Kitten("Tom", 3)]),
    ],
)
def test_a_wide_annotation_does_not_change_a_steps_value(annotation: Any, value: Any) -> None:
    stored = step_codec(annotation).encode(value)
    for arrived in (step_codec(annotation).decode(stored), step_codec(Any).decode(stored)):
        assert (arrived, type(arrived), described(arrived)) == (value, type(value), described(value))
    # An older worker decodes this part by the annotation.
    result_codec(annotation, "step").decode_result(json.dumps(json.loads(stored)["value"]).encode())


@pytest.mark.parametrize(
    ("annotation", "value", "arrived"),
    [
        (dict, defaultdict(list, {42: [NINE]}), {42: [NINE]}),
        (deque[datetime], deque([NINE]), deque([NINE])),
        (Sequence[datetime], deque([NINE]), [NINE]),
    ],
)
def test_other_collections_of_a_step_keep_their_items(annotation: Any, value: Any, arrived: Any) -> None:
    codec = step_codec(annotation)
    assert described(codec.decode(codec.encode(value))) == described(arrived)


def test_a_step_is_still_converted_to_its_annotation_and_never_cut_down() -> None:
    assert step_codec(Cat).decode(step_codec(Cat).encode({"name": "Tom"})) == Cat("Tom")
    for annotation in (Basket, Any):
        with pytest.raises(PlainFailure, match="a Kitten would arrive as a Cat"):
            step_codec(annotation).encode(Basket(Kitten("Tom", 3)))


@pytest.mark.parametrize("settings", [{}, {"key": "order-7"}])
def test_a_send_or_signal_with_a_trailer_repeats_one_without(settings: dict[str, Any]) -> None:
    app = App()

    @app.task(**settings)
    def remind(at: datetime) -> None: ...

    with LocalCluster(app) as cluster:
        once = remind.using(request_id="order-7")
        spec = once.prepare(NINE).spec
        bare = TaskCall(once, replace(spec, payload=TaskPayload(without_trailer(spec.payload))))
        (first,) = app.send_many([bare], request_id="order-7")
        assert once.send(NINE).job_id == first.job_id
        with pytest.raises(IdempotencyConflict):
            once.send(IN_TOKYO)
        assert first.signal("go", Visit(datetime.fromisoformat(NINE.isoformat())))
        assert not first.signal("go", Visit(NINE))
        with pytest.raises(SignalConflict):
            first.signal("go", Visit(IN_TOKYO))
        cluster.advance(2 * 86_400)
        assert once.send(NINE).job_id == first.job_id
