"""Stores for the tests of this layer, also with rows that only the sealed code writes."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from raftsched.node.conversion.archive import sealed_module


class NoEvents:
    def execution(self, *_: object) -> None: ...

    def executions(self, *_: object) -> None: ...


@contextmanager
def sealed_writer(directory: Path) -> Iterator[Any]:
    """Opens a store with the sealed code, and commits it at the end. The live code must not have it open."""
    with closing(sealed_module("store.environment").Store(directory, durable=False)) as store:
        yield sealed_module("store.writer").Writer(store)
        store.commit()
