"""Finds the classes that a step's error must have in a later run, so that the same `except` clauses match it (J3).

`except` looks for the very class among the error's bases, and ignores `__instancecheck__`. A name is enough to find a
class that its module has. It is not for a class that is made at run time: botocore has a ResourceNotFoundException for
each session and service, and makes it only when an expression such as `dynamodb.exceptions` is evaluated.

So the flow's own code is asked. A *mention* is an expression in the flow's functions that gives an error class. The
first run stores which mentions have matched the error. A later run evaluates the mentions before it raises the error,
and builds it from the classes that they give then. The journal has only digests of the expressions, and no code.
"""

import hashlib
import inspect
import logging
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import chain, count, takewhile
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from raftsched.client.flows.classes import is_class, loaded_classes, module_class, name_of
from raftsched.client.flows.expressions import expressions_in
from raftsched.client.flows.flow_frames import flow_frames, is_applications

logger = logging.getLogger(__name__)

# The nearest functions come first.
_MAX_SCOPES = 500


class _Scope(NamedTuple):
    code: CodeType
    module: dict[str, Any]
    variables: Mapping[str, Any]
    # False for a function that a running one merely names, such as a context manager. Its calls are not evaluated.
    is_running: bool


class ErrorClasses:
    """Describes or finds the classes of one error and of those in it. `context` is the handler's."""

    def __init__(self, context: object) -> None:
        self._context = context
        # The mentions, each as its digest and its class, by the names that were looked for.
        self._known: dict[tuple[str, ...], list[tuple[str, type]]] = {}

    def described(self, kind: type) -> dict[str, Any]:
        """Returns the fields of the error's record. Only a class that is made at run time has "mentions"."""
        bases = [base for base in kind.__mro__ if issubclass(base, BaseException)]
        names = [*map(name_of, bases)]
        made = [name_of(base) for base in bases if module_class(name_of(base), BaseException) is not base]
        if not made:
            return {"classes": names}
        verdicts = {digest: one in bases for digest, one in self._mentions(names) if name_of(one) in made}
        return {"classes": names, "mentions": verdicts}

    def found(self, record: Mapping[str, Any]) -> list[type]:
        """Returns the error's class. If that is missing, it returns the nearest bases, of which none has another."""
        names, verdicts = record["classes"], record.get("mentions")
        if verdicts is None and (own := module_class(names[0], BaseException)) is not None:
            return [own]
        mentions = self._mentions(names)
        matching = [one for digest, one in mentions if (verdicts or {}).get(digest) is True]
        needed = [base for one in matching for base in one.__mro__]
        refused = [one for digest, one in mentions if (verdicts or {}).get(digest) is False and one not in needed]

        def fits(kind: type) -> bool:
            is_rival = (name_of(base) in map(name_of, needed) and base not in needed for base in kind.__mro__)
            return not (any(is_rival) or any(base in refused for base in kind.__mro__))

        kinds: list[type] = []
        for name in names:
            kinds += (one for one in matching if name_of(one) == name)
            if not any(name_of(base) == name for one in kinds for base in one.__mro__):
                kinds += filter(None, [next(filter(fits, _candidates(name, names, mentions)), None)])
        return _most_derived([*kinds, *matching])

    def _mentions(self, names: list[str]) -> list[tuple[str, type]]:
        """Evaluates the clauses, the variables, and the attributes that have one of these classes' names."""
        if (key := tuple(names)) not in self._known:
            endings = tuple("." + name.replace(":", ".").rpartition(".")[2] for name in names)
            self._known[key] = [
                (_digest(label, text, place), kind)
                for label, scope in self._scopes.items()
                for text, is_clause, has_call in expressions_in(scope.code)
                if (is_clause or text.isidentifier() or text.endswith(endings)) and (scope.is_running or not has_call)
                for place, kind in enumerate(_classes_in(_value(text, scope)))
            ]
        return self._known[key]

    @cached_property
    def _scopes(self) -> dict[str, _Scope]:
        """Each has its function's name, and a number, because a function may call itself with other variables."""
        running = [_Scope(one.f_code, one.f_globals, dict(one.f_locals), True) for one in flow_frames(self._context)]
        numbers: defaultdict[str, Iterator[int]] = defaultdict(count)
        return {f"{one.code.co_qualname} {next(numbers[one.code.co_qualname])}": one for one in _reached(running)}


def _candidates(name: str, names: list[str], mentions: list[tuple[str, type]]) -> Iterator[type]:
    """Yields the classes of this name, for an error without a mention that is known to match."""
    # A factory may give one name to classes with different bases.
    alike = (
        kind
        for kind in loaded_classes(name, BaseException)
        if all(name_of(base) in names for base in kind.__mro__ if issubclass(base, BaseException))
    )
    mentioned = (kind for _, kind in mentions if name_of(kind) == name)
    return chain(filter(None, [module_class(name, BaseException)]), mentioned, alike)


def _most_derived(kinds: list[type]) -> list[type]:
    unique = {id(kind): kind for kind in kinds}.values()
    return [kind for kind in unique if not any(kind in other.__mro__[1:] for other in unique)]


def _reached(running: list[_Scope]) -> list[_Scope]:
    """Adds the functions that the running ones name, and those that these name within the running ones' packages."""
    packages = {_package_of(one) for one in running}
    scopes, seen = [*running], set[tuple[CodeType, int]]()
    # The list grows while it is read.
    for scope in scopes:
        for named, owner in _named_by(scope) if _package_of(scope) in packages else ():
            if (key := (named.code, id(owner))) not in seen and len(scopes) < _MAX_SCOPES:
                seen.add(key)
                scopes.append(named)
    return scopes


def _package_of(scope: _Scope) -> str:
    return str(scope.module.get("__name__")).partition(".")[0]


def _named_by(scope: _Scope) -> Iterator[tuple[_Scope, object]]:
    """Yields the functions and methods that this one defines or names, each with the object that has it."""
    for code in scope.code.co_consts:
        if type(code) is CodeType:
            yield scope._replace(code=code, is_running=False), scope.variables
    for text, *_ in expressions_in(scope.code):
        owner, value = _stored_value(text, scope)
        if type(value) in (staticmethod, classmethod):
            value = value.__func__
        if type(value) is FunctionType:
            function = inspect.unwrap(value, stop=lambda one: type(vars(one)["__wrapped__"]) is not FunctionType)
            if is_applications(function.__globals__):
                code, variables = function.__code__, _closure_of(function)
                if owner is not None and code.co_varnames[:1] in (("self",), ("cls",)):
                    variables[code.co_varnames[0]] = owner
                yield _Scope(code, function.__globals__, variables, False), owner


def _stored_value(text: str, scope: _Scope) -> tuple[object, Any]:
    """Returns the owner and the value of a dotted name, such as `self.store.is_missing`. It runs no property."""
    first, *attributes = parts = text.split(".")
    if not all(map(str.isidentifier, parts)):
        return None, None
    owner, value = None, _value(first, scope)
    for name in attributes:
        owner, value = value, inspect.getattr_static(value, name, None)
    return owner, value


def _closure_of(function: FunctionType) -> dict[str, Any]:
    variables = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        # The variable may not be set yet.
        with suppress(ValueError):
            variables[name] = cell.cell_contents
    return variables


def _value(text: str, scope: _Scope) -> object:
    try:
        return eval(_compiled(text), scope.module, scope.variables)
    except Exception as error:  # noqa: BLE001 - a variable may not be set yet, and a property may raise anything
        logger.debug("an expression in %s gives no error class: %s", scope.code.co_name, type(error).__name__)
        return None


@lru_cache(maxsize=4096)
def _compiled(text: str) -> CodeType:
    return compile(text, "<except clause>", "eval")


def _classes_in(value: object) -> Iterator[type]:
    """Yields the class, or those of a tuple."""
    return takewhile(lambda one: is_class(one, BaseException), value if type(value) is tuple else [value])


def _digest(label: str, text: str, place: int) -> str:
    """An expression may have a password among its constants."""
    return hashlib.blake2b(ascii((label, text, place)).encode(), digest_size=4).hexdigest()
