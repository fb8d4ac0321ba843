"""A value that is built from files, and rebuilt when their contents change."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

logger = logging.getLogger(__name__)

T = TypeVar("T")


class Watched(Generic[T]):
    """Holds the last valid value. A rotation writes its files one at a time, so they may briefly not fit together.

    `make` receives the content of each file, and raises OSError if they are unusable. Any thread may read `value` and
    `problem`.
    """

    def __init__(self, paths: Sequence[Path], make: Callable[..., T]) -> None:
        """Reads the files and builds the first value. Raises OSError."""
        self._paths = paths
        self._make = make
        self._contents = self._read()
        self.value = make(*self._contents)
        # Why the current files are not in use, or "" if they are.
        self.problem = ""

    def refresh(self) -> None:
        """Rereads the files, and rebuilds the value if they changed.

        It compares contents, because a replaced symlink or a copy may keep the modification time.
        """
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
