"""A value that is made from files, and made anew when their content changes."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

logger = logging.getLogger(__name__)

T = TypeVar("T")


class Watched(Generic[T]):
    """Keeps the last good value, since a renewal writes its files one by one. Any thread may read the attributes.

    `make` gets the content of each file, and raises OSError if they are unfit.
    """

    def __init__(self, paths: Sequence[Path], make: Callable[..., T]) -> None:
        """Raises OSError."""
        self._paths = paths
        self._make = make
        self._contents = self._read()
        self.value = make(*self._contents)
        # The reason why the present files are not in use; empty if they are.
        self.problem = ""

    def refresh(self) -> None:
        """Reads the files again. Content is compared, since a replaced link or a copy may keep a file's times."""
        try:
            if (contents := self._read()) != self._contents:
                self.value, self._contents = self._make(*contents), contents
                logger.info("reloaded %s", ", ".join(map(str, self._paths)))
        except OSError as error:
            if str(error) != self.problem:
                logger.warning("the earlier files stay in use: %s", error)
            self.problem = str(error)
        else:
            self.problem = ""

    def _read(self) -> list[bytes]:
        return [path.read_bytes() for path in self._paths]
