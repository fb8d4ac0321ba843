"""A handler takes (context, payload) or (context); anything else is refused when it is registered."""

import functools
import inspect

import pytest

from raftsched.client import InvalidField
from raftsched.client.worker.handlers import HandlerRegistry


def passing_on(function, *more):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, *more, **kwargs)

    return wrapper


def only_payload(function):
    return functools.wraps(function)(lambda _context, payload: function(payload))


def consuming(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(args[1].upper(), **kwargs)

    return wrapper


def showing_the_inner_signature(wrapper):
    wrapper.__signature__ = inspect.signature(wrapper)
    return wrapper


class Service:
    @passing_on
    def one(self, context):
        return context

    def __call__(self, context, payload):
        return context + payload


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (lambda context: context, "c"),
        (lambda context, payload="": context + payload, "cp"),
        (lambda *given: "".join(given), "cp"),
        (functools.partial(lambda db, context: db + context, "d"), "dc"),
        (passing_on(lambda context: context), "c"),
        (passing_on(lambda context, payload, db: context + payload + db, "d"), "cpd"),
        (only_payload(lambda payload: payload), "p"),
        (consuming(lambda order: order), "P"),
        (passing_on(consuming(lambda order: order)), "P"),
        (passing_on(lambda context, db: context + db, "d"), "cd"),
        (showing_the_inner_signature(passing_on(lambda context, payload, db: context + payload + db, "d")), "cpd"),
        (Service().one, "c"),
        (Service(), "cp"),
        (max, "p"),
    ],
)
def test_a_handler_gets_the_arguments_that_it_takes(function, expected):
    handlers = HandlerRegistry()
    handlers.add("h", function, process=False, inline=False)
    assert handlers.all_for(["h"])[0].function("c", "p") == expected


@pytest.mark.parametrize("function", [lambda: 0, lambda _a, _b, _c: 0, lambda _a, *, payload: payload, "name", None])
def test_other_signatures_are_refused(function):
    with pytest.raises(InvalidField) as refused:
        HandlerRegistry().add("h", function, process=False, inline=False)
    assert refused.value.field == "function"


async def test_a_decorator_that_passes_its_arguments_on_is_offered_the_payload_only_once():
    offered = []

    async def handler(context):
        return context

    @functools.wraps(handler)
    async def wrapper(*args):
        offered.append(args)
        return await handler(*args)

    handlers = HandlerRegistry()
    handlers.add("h", wrapper, process=False, inline=False)
    assert [await one.function("c", "p") for one in handlers.all_for(["h", "h"])] == ["c", "c"]
    assert offered == [("c", "p"), ("c",), ("c",)]


def test_a_type_error_in_a_decorated_handler_does_not_repeat_the_call():
    def handler(order):
        handler(order, "one too many")

    handlers = HandlerRegistry()
    handlers.add("h", consuming(handler), process=False, inline=False)
    with pytest.raises(TypeError, match="takes 1 positional"):
        handlers.all_for(["h"])[0].function("c", "p")
