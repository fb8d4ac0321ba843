"""Measures work in function calls and written bytes."""

import re
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsched.store.writer import Writer

# The Writer methods that are counted. A call counts once, however many rows it covers.
CALLS = (
    "get",
    "get_many",
    "get_each",
    "cursor",
    "put",
    "put_each",
    "put_many",
    "put_many_noted",
    "put_same",
    "delete",
    "delete_many",
)
PAGE_BYTES = 4_096


def count_calls(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    calls: Counter[str] = Counter()

    def counted(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            calls[name] += 1
            return method(*arguments, **options)

        return call

    for name in CALLS:
        monkeypatch.setattr(Writer, name, counted(name, getattr(Writer, name)))
    return calls


def written_bytes() -> int:
    """Returns the number of bytes that this process has passed to write system calls."""
    found = re.search(r"^wchar: (\d+)$", Path("/proc/self/io").read_text(), re.MULTILINE)
    assert found is not None
    return int(found[1])
