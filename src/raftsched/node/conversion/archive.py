"""Loads the sealed state machine of levels 1 to 8. No other module knows of its archive.

tests/released/seal.py builds the archive. Its classes have the same members as the live ones of the same names had when
it was sealed, but they are other classes. So its errors are translated, and its stores are never mixed with live code.
"""

import importlib
import sys
import zipimport
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import module_from_spec
from pathlib import Path
from typing import Any, NamedTuple

from raftsched.model import errors

PACKAGE = "_sealed_8"
ARCHIVE = Path(__file__).with_name("levels_1_to_8.zip")


class Rules(NamedTuple):
    """The parts of a release that depend on the level of a store."""

    machine: Callable[..., Any]
    store: Callable[..., Any]
    scratch_store: Callable[..., Any]
    backup_of: Callable[..., Any]
    backup_contents: Callable[..., Any]


def sealed_module(name: str) -> Any:
    """Returns the archive's module, such as "state.machine". The first call compiles for some seconds."""
    if PACKAGE not in sys.modules:
        spec = zipimport.zipimporter(str(ARCHIVE)).find_spec(PACKAGE)
        assert spec is not None
        sys.modules[PACKAGE] = module_from_spec(spec)
    return importlib.import_module(f"{PACKAGE}.{name}")


def sealed_rules() -> Rules:
    return Rules(
        sealed_module("state.machine").Machine,
        sealed_module("store.environment").Store,
        sealed_module("store.scratch").ScratchStore,
        sealed_module("store.image").backup_of,
        sealed_module("state.queries.cluster").backup_contents,
    )


@contextmanager
def live_errors() -> Iterator[None]:
    """Raises the live error of the same name in place of a fatal one from the archive."""
    try:
        yield
    except Exception as error:
        for live in errors.FATAL if type(error).__module__.startswith(PACKAGE) else ():
            if type(error).__name__ == live.__name__:
                # `is_corruption` looks at the cause.
                raise live(str(error)) from error.__cause__ or error
        raise
