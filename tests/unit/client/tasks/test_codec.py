"""A task's arguments and result are serialized as plain JSON, and invalid ones are rejected at their source."""

import functools
import json
import math
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal
from uuid import UUID

import pytest
from pydantic import BaseModel, Field, SecretStr, computed_field

from raftsched.client import Context, InvalidField, PlainFailure, Retention, RetryPolicy, Worker
from raftsched.client.messages.failure_reports import report_of
from tests.unit.client.tasks.echo import Cat, Picture, echo_of, run
from tests.unit.client.tasks.shop import ADA, Receipt, Signup, in_thread


class Size(Enum):
    SMALL = "s"


class Order(BaseModel, extra="forbid"):
    order_id: int = Field(alias="orderId", gt=0)
    parts: list["Order"] = []

    @computed_field
    def label(self) -> str:
        return f"#{self.order_id}"


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Signup, ADA),
        (Signup | None, None),
        (Order, Order(orderId=1, parts=[Order(orderId=2)])),
        (Picture, Picture(b"\xff\x00")),
        (bytes, b"\xff\x00"),
        (datetime, datetime(2026, 3, 1, 2, 3, 4, 5, tzinfo=UTC)),
        (timedelta, timedelta(days=400, microseconds=1)),
        (Decimal, Decimal("0.10000000000000000000000001")),
        (dict[UUID, set[Size]], {UUID(int=1): {Size.SMALL}}),
        (tuple[int, date], (2**80, date(2026, 1, 1))),
        (float | None, math.inf),
        (str, ""),
        (str, "**********"),
        (bool, False),
        (Any, {"a": [1, None, "ü"]}),
    ],
)
def test_a_value_round_trips_as_an_argument_and_as_a_result(annotation: Any, value: Any) -> None:
    echo = echo_of(annotation)
    payload = echo.prepare(value).spec.payload
    assert list(json.loads(payload, parse_constant=pytest.fail)) == ["value"]
    for arrived in (echo.arguments(payload)["value"], run(echo, payload)):
        assert (arrived, type(arrived)) == (value, type(value))


def test_the_payload_is_what_another_language_would_write() -> None:
    spec = in_thread.prepare(ADA, price=Decimal("1.50")).spec
    assert (spec.handler, spec.content_type) == ("tests.unit.client.tasks.shop.in_thread", "application/json")
    assert json.loads(spec.payload) == {"user": {"id": str(ADA.id), "born": "1815-12-10"}, "price": "1.50"}


@pytest.mark.parametrize(
    ("annotation", "value", "place"),
    [
        (int, "1", "value"),
        (Signup, None, "value"),
        (Signup, Signup("no id", ADA.born), "value.id"),
        (list[date], [ADA.born, 3], "value.1"),
        (Annotated[int, Field(gt=0)], 0, "value"),
        (Literal["a"], "b", "value"),
        (Any, object(), "arguments"),
        (str, "\ud800", "arguments"),
        (SecretStr, SecretStr("password"), "arguments"),
        (list[str], ["x" * 1_000] * 4_200, "arguments"),
        (subprocess.Popen, None, "value"),
        (Context, None, "value"),
        ("NotImported", None, "function"),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_a_wrong_argument_fails_at_send(annotation: Any, value: Any, place: str) -> None:
    with pytest.raises(InvalidField) as refused:
        echo_of(annotation).send(value)
    assert refused.value.field == place


@pytest.mark.parametrize(
    ("annotation", "field"),
    [
        (Annotated[int, Field(default=5)], "value"),
        (Annotated[list[Order], Field(default_factory=list)], "value"),
        (Annotated[str, Field(pattern="(?=a)")], "value"),
        (Annotated[int | str, Field(discriminator="kind")], "value"),
        ("list[", "function"),
        ("int.missing", "function"),
    ],
)
def test_an_invalid_annotation_raises_a_typed_error(annotation: Any, field: str) -> None:
    with pytest.raises(InvalidField) as raised:
        echo_of(annotation).check()
    assert raised.value.field == field


def test_a_model_needs_its_own_class_as_the_annotation() -> None:
    task = echo_of(list[BaseModel])
    assert run(task, task.prepare([]).spec.payload) == []
    with pytest.raises(InvalidField, match=r"value: .*its own class"):
        task.prepare([Order(orderId=1)])
    with pytest.raises(PlainFailure, match="its own class"):
        task.arguments(b'{"value": [{}]}')
    with pytest.raises(PlainFailure, match="its own class"):
        task._body.codec.encode_result([Order(orderId=1)])


def test_a_call_that_does_not_fit_the_parameters_fails_at_send() -> None:
    with pytest.raises(InvalidField, match="missing a required argument: 'user'"):
        in_thread.send()
    with pytest.raises(InvalidField, match="unexpected keyword argument 'delay'"):
        in_thread.send(ADA, delay=3)


def test_every_kind_of_parameter_gets_its_argument() -> None:
    @Worker().task
    def gather(first: int, second: int = 2, /, *more: date, self: str = "s", **named: Decimal) -> str:
        return repr((first, second, more, self, named))

    for args, kwargs in (((1,), {}), ((1, 3, ADA.born), {"self": "t", "first": Decimal(1)})):
        assert run(gather, gather.prepare(*args, **kwargs).spec.payload) == gather(*args, **kwargs)


@pytest.mark.parametrize(
    ("payload", "message"),
    [
        (b"", "user: Field required"),
        (b"[]", "arguments: Input should be an object"),
        (b"\xff", "arguments: Invalid JSON"),
        (b'{"user": {"id": 3}}', "user.born: Field required"),
    ],
)
def test_a_payload_that_does_not_match_the_parameters_fails_permanently(payload: bytes, message: str) -> None:
    with pytest.raises(PlainFailure, match=rf"does not fit .*in_thread\(user: .*{message}") as failed:
        run(in_thread, payload)
    assert failed.value.permanent


@pytest.mark.parametrize(
    ("payload", "field"), [(b'{"colour": 1}', "colour"), (b'{"user": {"id": 3, "birthday": 1}}', "user.birthday")]
)
def test_a_renamed_parameter_or_field_is_left_to_a_newer_worker(payload: bytes, field: str) -> None:
    with pytest.raises(PlainFailure, match=f"{field}: there is no such parameter") as failed:
        run(in_thread, payload)
    assert report_of(failed.value).snooze


@pytest.mark.parametrize(
    ("annotation", "result"),
    [(Receipt, None), (int, "many"), (Any, object()), pytest.param(str, "x" * 4_200_000, id="too large")],
)
def test_a_result_of_the_wrong_type_fails_permanently(annotation: Any, result: object) -> None:
    def work() -> Any:
        return result

    work.__annotations__["return"] = annotation
    with pytest.raises(PlainFailure, match="work returned") as failed:
        run(Worker().task(work), b"")
    assert failed.value.permanent


@pytest.mark.parametrize(
    ("settings", "place"),
    [
        ({"retries": 3}, "retries"),
        ({"delay": 3}, "delay"),
        ({"run_timeout": "30s"}, "run_timeout"),
        ({"retry": RetryPolicy(initial_backoff=-1)}, "retry.initial_backoff"),
        ({"jitter": 3}, "jitter"),
        ({"cron": "@daily"}, "function"),
        ({"name": "no blanks"}, "name"),
        ({"process": True}, "process"),
    ],
)
def test_wrong_settings_fail_where_the_task_is_defined(settings: dict[str, Any], place: str) -> None:
    def work(number: int) -> None: ...

    app = Worker()
    with pytest.raises(InvalidField) as refused:
        app.task(**settings)(work)
    assert (refused.value.field, app.has_handlers) == (place, False)


def test_policies_accept_seconds() -> None:
    seconds = {"initial_backoff": 0.5, "max_backoff": 60, "max_elapsed": 3_600}
    assert RetryPolicy(**seconds) == RetryPolicy(**{name: timedelta(seconds=s) for name, s in seconds.items()})
    assert Retention(60).max_age == Worker(grace=60).grace == timedelta(minutes=1)


@pytest.mark.suite("long")
def test_defining_tasks_does_not_import_pydantic() -> None:
    program = "import sys, tests.unit.client.tasks.shop; sys.exit('pydantic' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)


@dataclass
class Dog:
    name: str


class Home(BaseModel):
    pets: dict[str, list[Cat | Dog]]
    area: float = 0


@pytest.mark.parametrize(
    ("annotation", "fits", "mistaken"),
    [
        (str | date, "today", ADA.born),
        (bytes | str, b"abcd", "abcd"),
        (Cat | Dog, Cat("Tom"), Dog("Rex")),
        (Home, Home(pets={"a": [Cat("Tom")]}), Home(pets={"a": [Cat("Tom"), Dog("Rex")]})),
    ],
)
def test_an_argument_never_arrives_as_another_member_of_its_union(annotation: Any, fits: Any, mistaken: Any) -> None:
    echo = echo_of(annotation)
    assert echo.arguments(echo.prepare(fits).spec.payload) == {"value": fits}
    with pytest.raises(InvalidField, match=r"^value: a (date|str|Dog) would arrive as a (str|bytes|Cat):"):
        echo.prepare(mistaken)


def test_an_untyped_part_of_a_union_takes_only_plain_json() -> None:
    for annotation in (int | dict[str, Any], int | dict):
        echo = echo_of(annotation)
        assert echo.arguments(echo.prepare({"at": (1, "a")}).spec.payload) == {"value": {"at": [1, "a"]}}
        with pytest.raises(InvalidField, match=r"a date would arrive as a str: at value\.at;"):
            echo.prepare({"at": ADA.born})


def test_a_decorator_may_take_the_arguments_positionally() -> None:
    def double(number: int) -> int:
        return 2 * number

    task = Worker().task(functools.wraps(double)(lambda *args: double(*args) + 1))
    assert run(task, task.prepare(number=3).spec.payload) == 7


def test_a_method_is_a_task_only_when_it_is_bound() -> None:
    class Mailer:
        def double(self, number: int) -> int:
            return 2 * number

    with pytest.raises(InvalidField, match="no self or cls"):
        Worker().task(Mailer.double)
    task = Worker().task(Mailer().double)
    assert run(task, task.prepare(3).spec.payload) == 6
