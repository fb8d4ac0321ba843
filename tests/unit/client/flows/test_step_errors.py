"""A step's error comes back from JSON as the code that caught it has seen it."""

import json
import subprocess
import sys
import threading
import urllib.error
from dataclasses import dataclass
from decimal import Decimal

import httpx
import pydantic
import pytest
from django.core.exceptions import ValidationError
from pydantic_core import PydanticCustomError

from raftsched.client import InvalidField, RetryAfter, StepFailed
from raftsched.client.flows.step_errors import rebuilt_error, stored_error
from raftsched.v1.child_pb2 import StepError


class Declined(ValueError):
    def __init__(self, *, amount: object) -> None:
        self.amount = amount

    def __str__(self) -> str:
        return f"declined {self.amount}"


@dataclass(frozen=True, slots=True)
class Frozen(Exception):
    code: int | None


def copy_of(error: BaseException) -> BaseException:
    return rebuilt_error(stored_error(error))


@pytest.mark.parametrize(
    "error",
    [
        KeyError(("a", 1)),
        FileNotFoundError(2, "missing", "a.txt"),
        ConnectionError("down"),
        UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"),
        json.JSONDecodeError("bad", "{", 1),
        subprocess.CalledProcessError(3, ["ls"], b"\xff"),
        urllib.error.URLError(TimeoutError("slow")),
        ValidationError({"name": ["too long"]}),
        ExceptionGroup("two", [KeyError(1), Declined(amount=2)]),
        Declined(amount=Decimal("1.50")),
        Frozen(None),
        RetryAfter(30),
        InvalidField("bad", field="name", metadata={"a": "b"}),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_keeps_its_class_text_and_attributes(error: Exception) -> None:
    copy = copy_of(error)
    assert (type(copy), str(copy), repr(copy), repr(vars(copy))) == (
        type(error),
        str(error),
        repr(error),
        repr(vars(error)),
    )


def test_a_local_class_is_that_of_the_calling_run() -> None:
    def define() -> type[Exception]:
        class Local(Exception):
            pass

        return Local

    others = [define()]
    own = define()
    others.append(define())
    error = ValueError()
    error.__cause__ = others[0]()
    assert type(copy_of(error).__cause__) is own


def test_a_missing_class_is_not_imported_but_replaced_by_its_base() -> None:
    stored = stored_error(Declined(amount=7))
    stored.details = stored.details.replace(__name__.encode(), b"this")
    copy = rebuilt_error(stored)
    assert type(copy).__bases__ == (ValueError, StepFailed)
    assert (str(copy), copy.amount, copy.error_class) == ("declined 7", 7, "this.Declined")
    assert "this" not in sys.modules


def test_a_missing_class_is_replaced_by_all_its_bases() -> None:
    stored = stored_error(type("Both", (ValueError, KeyError), {})())
    stored.details = stored.details.replace(b":Both", b":Unloaded")
    assert type(rebuilt_error(stored)).__bases__ == (ValueError, KeyError, StepFailed)


class Final(Exception):
    def __new__(cls, code: int) -> "Final":  # noqa: ARG004
        return super().__new__(cls)

    def __init_subclass__(cls) -> None:
        raise TypeError("has no subclasses")

    def __str__(self) -> str:
        return f"code {id(self)}"


def test_an_error_keeps_a_class_that_refuses_subclasses_and_needs_arguments() -> None:
    error = Final(3)
    assert type(copy_of(error)) is Final


def test_an_error_with_too_many_arguments_keeps_its_class() -> None:
    assert isinstance(copy_of(KeyError(*range(10_000))), KeyError)


@pytest.mark.parametrize("text", ["", "x" * 5_000], ids=["small", "large"])
def test_a_large_group_keeps_a_member_of_each_class(text: str) -> None:
    many = [subprocess.CalledProcessError(number, text) for number in range(50)]
    groups = [ExceptionGroup(text, [KeyError(number)]) for number in range(30)]
    copy = copy_of(ExceptionGroup(text, [*groups, *many, ExceptionGroup(text, [*many, OSError()])]))
    for kind in (KeyError, subprocess.CalledProcessError, OSError):
        caught, copy = copy.split(kind)
        assert caught is not None
    assert copy is None


@pytest.mark.parametrize("amount", [threading.Lock(), "é" * 100_000], ids=["no JSON", "large"])
def test_an_error_without_an_attribute_keeps_its_class_and_text(amount: object) -> None:
    stored = stored_error(Declined(amount=amount))
    copy = rebuilt_error(stored)
    assert (isinstance(copy, Declined), hasattr(copy, "amount"), str(copy)) == (True, False, stored.message)


def test_a_default_of_the_class_does_not_replace_a_lost_attribute() -> None:
    class Refused(Exception):
        reason: object = None

    error = Refused("no")
    error.reason = threading.Lock()
    copy = copy_of(error)
    assert (isinstance(copy, Refused), str(copy)) == (True, "no")
    with pytest.raises(AttributeError, match="has lost its 'reason': read that inside the step"):
        _ = copy.reason


class Order(pydantic.BaseModel):
    quantity: int = pydantic.Field(gt=0)
    sizes: list[int] = []
    coupon: str = ""
    country: str = ""

    @pydantic.field_validator("coupon")
    @classmethod
    def is_current(cls, _coupon: str) -> str:
        raise Declined(amount=3)

    @pydantic.field_validator("country")
    @classmethod
    def is_served(cls, country: str) -> str:
        raise PydanticCustomError("not_served", "we do not ship to {country}", {"country": country})


def invalid(**fields: object) -> pydantic.ValidationError:
    with pytest.raises(pydantic.ValidationError) as raised:
        Order(**fields)
    return raised.value


@pytest.mark.parametrize("fields", [{}, {"quantity": 0, "sizes": [1, "many"], "coupon": "old", "country": "AQ"}])
def test_pydantics_error_answers_as_the_original(fields: dict[str, object]) -> None:
    copy = copy_of(error := invalid(**fields))
    assert type(copy) is pydantic.ValidationError
    assert (repr(copy.errors()), str(copy), copy.json()) == (repr(error.errors()), str(error), error.json())


def test_pydantics_error_keeps_all_but_an_input_that_is_too_large() -> None:
    copy = copy_of(error := invalid(notes="x" * 100_000))
    assert copy.errors(include_input=False) == error.errors(include_input=False)
    with pytest.raises(TypeError, match="read it inside the step"):
        bool(copy.errors()[0]["input"])


def test_pydantics_error_with_too_many_errors_is_caught_but_cannot_list_them() -> None:
    copy = copy_of(invalid(sizes=["many"] * 1_000))
    assert isinstance(copy, pydantic.ValidationError)
    assert str(copy).startswith("1001 validation errors")
    with pytest.raises(AttributeError, match="has lost its 'errors'"):
        copy.errors()


@pytest.mark.parametrize("details", [b"", b"[]", b'{"name":"TypeError"}'])
def test_an_error_of_another_sdk_is_a_step_failed(details: bytes) -> None:
    copy = rebuilt_error(StepError(message="no", error_class="TypeError", details=details))
    assert (type(copy), str(copy), copy.error_class) == (StepFailed, "no", "TypeError")


def test_an_http_error_keeps_its_response_without_credentials() -> None:
    request = httpx.Request("POST", "https://shop.example", headers={"Authorization": "hidden"}, content="hidden")
    response = httpx.Response(429, headers={"Retry-After": "7", "Set-Cookie": "a=hidden"}, json=[1], request=request)
    stored = stored_error(httpx.HTTPStatusError("slow down", request=request, response=response))
    copy = rebuilt_error(stored).response
    assert (copy.status_code, copy.headers["RETRY-AFTER"], copy.json(), copy.text) == (429, "7", [1], "[1]")
    assert b"hidden" not in stored.details


class Cleaner:
    path: str


def test_a_stored_error_cannot_make_an_object_of_any_class() -> None:
    error = ValueError()
    error.response = Cleaner()
    assert not hasattr(rebuilt_error(stored_error(error)), "response")


def test_a_password_is_masked_in_bytes_and_in_keys() -> None:
    url, masked = b"postgres://u:hunter2@db/x", b"postgres://u:***@db/x"
    copy = copy_of(subprocess.CalledProcessError(1, [b"psql", url], b"\xff", b"\xff no " + url))
    assert (copy.cmd, copy.output, copy.stderr) == ([b"psql", masked], b"\xff", b"\xff no " + masked)
    assert copy_of(ValueError({url.decode(): 1})).args == ({masked.decode(): 1},)
