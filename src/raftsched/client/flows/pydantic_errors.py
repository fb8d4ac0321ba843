"""Stores and rebuilds the contents of Pydantic's ValidationError, which has them in none of its attributes."""

import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NoReturn

# The members of the error that depend on its contents.
READERS = ("errors", "error_count", "json", "title")


class _Lost:
    """Stands for an input or a context that could not be stored."""

    def __repr__(self) -> str:
        return "<not stored>"

    def _refuse(self, *_others: object) -> NoReturn:
        raise TypeError("a remembered ValidationError has lost this value: read it inside the step")

    __bool__ = __eq__ = __hash__ = __getitem__ = __iter__ = _refuse


def is_its_class(kind: type) -> bool:
    return any(one.__name__ == "ValidationError" and one.__module__.startswith("pydantic_core") for one in kind.__mro__)


def split(error: Any, part_of: Callable[[object], object]) -> dict[str, Any]:
    """`part_of` returns a value's stored form, or None if it has none."""
    lines = [
        [
            one["type"],
            one["loc"],
            part_of(one["msg"]),
            part_of(one["input"]),
            {name: part_of(value) for name, value in one.get("ctx", {}).items()},
        ]
        for one in error.errors(include_url=False)
    ]
    # A model with `hide_input_in_errors` keeps its inputs out of logs, and so they stay out of the journal.
    if hides_input := "input_value=" not in str(error):
        lines = [[kind, place, text, None, context] for kind, place, text, _, context in lines]
    return {"title": error.title, "lines": lines, "hides_input": hides_input}


def join(kind: Any, stored: dict[str, Any] | None, value_of: Callable[..., Any]) -> BaseException:
    """Returns an error of this class, which is empty without `stored`. `value_of` reverses the `part_of` of `split`."""

    def value(part: list[Any] | None) -> Any:
        return _Lost() if part is None else value_of(*part)

    stored = stored or {"title": "", "lines": [], "hides_input": False}
    lines = [
        _line(name, value_of(*text), {key: value(part) for key, part in context.items()})
        | {"loc": tuple(place), "input": value(given)}
        for name, place, text, given, context in stored["lines"]
    ]
    error: BaseException = kind.from_exception_data(stored["title"], lines, hide_input=stored["hides_input"])
    if type(error) is not kind:
        raise TypeError("this version of Pydantic cannot create a subclass of its ValidationError")
    return error


def _line(name: str, text: str, context: dict[str, Any]) -> dict[str, Any]:
    """Uses Pydantic's own type of that name, which has a URL, if it gives the same message."""
    core = sys.modules["pydantic_core"]
    with suppress(KeyError, TypeError):
        if core.PydanticKnownError(name, context or None).message() == text:
            return {"type": name, "ctx": context} if context else {"type": name}
    return {"type": core.PydanticCustomError(name, text, context or None)}
