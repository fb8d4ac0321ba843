"""Places the error of a nested message at its field path in the whole request."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftsched.model.errors import RaftschedError


@contextmanager
def within(path: str, *, instead_of: str = "") -> Iterator[None]:
    """Prefixes `path` to the field of an error that is raised in the block, after removing the prefix `instead_of`."""
    try:
        yield
    except RaftschedError as error:
        error.field = f"{path}.{error.field.removeprefix(instead_of).lstrip('.')}".strip(".")
        raise
