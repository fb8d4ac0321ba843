"""Reads the states of a group's members, or of a result's parents, in a few calls.

Celery asks the backend for one state at a time, and has no hook for the whole group. So this module wraps those of
Celery's methods that loop over results. For the results of other backends, the wrappers change nothing.
"""

from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from functools import cache, wraps
from itertools import islice
from typing import Any

from celery.result import AsyncResult, ResultSet

from raftsched.celery.results.store import Store, name_of

_GROUP_METHODS = ("ready", "waiting", "successful", "failed", "completed_count", "maybe_throw", "maybe_reraise")
# Pages grow tenfold, because a method such as `ready` often needs only the first states.
_FIRST_PAGE, _LARGEST_PAGE = 10, 1_000


class _Loop:
    """One call of a wrapped method."""

    def __init__(self, results: Iterable[Any]) -> None:
        self._unread = leaves(results)
        self._page_size = _FIRST_PAGE
        # The stored values that were read but not used yet. Each is used once, so a callback that polls sees changes.
        self.values: dict[str, bytes | None] = {}

    def read_up_to(self, backend: Any, name: str) -> None:
        unknown = (one for one in self._unread if _is_unknown(one) and one.backend is backend)
        while name not in self.values and (page := [*islice(unknown, self._page_size)]):
            names = [name_of(backend.get_key_for_task(one.id)) for one in page]
            self.values |= dict.fromkeys(names) | backend.store.read(names)
            self._page_size = min(10 * self._page_size, _LARGEST_PAGE)


# The outermost loop covers the groups that are nested in it.
_loop: ContextVar[_Loop | None] = ContextVar("loop", default=None)


def read(backend: Any, name: str) -> bytes | None:
    """Returns a key's stored value."""
    if (loop := _loop.get()) is not None:
        loop.read_up_to(backend, name)
        if name in loop.values:
            return loop.values.pop(name)
    stored: bytes | None = backend.store.read([name]).get(name)
    return stored


def leaves(results: Iterable[Any]) -> Iterator[Any]:
    for result in results:
        yield from leaves(result.results) if isinstance(result, ResultSet) else [result]


def _is_unknown(result: Any) -> bool:
    """A group may also hold an application's own kind of result."""
    return getattr(result, "_cache", True) is None


@cache
def install() -> None:
    for name in _GROUP_METHODS:
        _wrap(ResultSet, name, lambda group: group.results)
    _wrap(AsyncResult, "_maybe_reraise_parent_error", lambda result: reversed([*result._parents()]))
    ResultSet.join = _fetching_first(ResultSet.join)


def _fetching_first(join: Callable[..., Any]) -> Callable[..., Any]:
    """`join` waits for one member after another, but not for those that it knows to be ready."""

    @wraps(join)
    def fetching(self: Any, *args: Any, **kwargs: Any) -> Any:
        unknown = [one for one in leaves(self.results) if _is_unknown(one)]
        if unknown and isinstance(getattr(backend := unknown[0].backend, "store", None), Store):
            backend.fetch([one for one in unknown if one.backend is backend], 0.0)
        return join(self, *args, **kwargs)

    return fetching


def _wrap(owner: type, name: str, results_of: Callable[[Any], Iterable[Any]]) -> None:
    original = getattr(owner, name)

    @wraps(original)
    def looping(self: Any, *args: Any, **kwargs: Any) -> Any:
        token = _loop.set(_loop.get() or _Loop(results_of(self)))
        try:
            return original(self, *args, **kwargs)
        finally:
            _loop.reset(token)

    setattr(owner, name, looping)
