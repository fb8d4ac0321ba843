"""Counts the rows that are read and written in a store's write transaction, which the core thread uses for both."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from raftsched.store.environment import Store

# Rows hold arrays, so a value counts once more for each of its pages.
_PAGE_BYTES = 4_096


def _pages(value: object) -> int:
    if isinstance(value, tuple | list):
        return sum(map(_pages, value))
    return len(value) // _PAGE_BYTES if isinstance(value, bytes | memoryview) else 0


class _Counted:
    """Passes all calls on to an LMDB transaction or cursor."""

    def __init__(self, real: Any, count: Callable[[int], None]) -> None:
        self._real, self._count = real, count

    def __iter__(self) -> Iterator[Any]:
        return self._each(iter(self._real))

    def _each(self, found: Iterator[Any]) -> Iterator[Any]:
        for row in found:
            self._count(1 + _pages(row))
            yield row

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            if name.endswith("multi"):
                arguments = (self._each(arguments[0]), *arguments[1:])
            result = getattr(self._real, name)(*arguments, **options)
            if name == "cursor":
                return _Counted(result, self._count)
            if name.startswith("iter"):
                return self._each(result)
            self._count((name not in ("key", "value", "item")) + _pages((arguments, result)))
            return result

        return call


@contextmanager
def counting_rows(count: Callable[[int], None]) -> Iterator[None]:
    """Calls `count` with the number of rows of each access, in any store."""
    write = Store.write
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "write", property(lambda store: _Counted(write.__get__(store), count)))
        yield
