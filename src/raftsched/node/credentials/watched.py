"""A value that is built from files, and rebuilt when their contents change."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

from raftsched.pki.pem import UnusableFile, read_file

logger = logging.getLogger(__name__)

T = TypeVar("T")


class Watched(Generic[T]):
    """Holds the last valid value. A rotation writes its files one at a time, so they may briefly not fit together.

    `make` receives the content of each file, and raises UnusableFile if they are unusable. Any thread may read `value`
    and `problem`.
    """

    def __init__(self, paths: Sequence[Path], make: Callable[..., T]) -> None:
        """Reads the files and builds the first value. Raises OSError."""
        self._paths = paths
        self._make = make
        # The contents from which `value` was built. Files that differ from them are tried at every refresh.
        self._contents = self._read()
        self.value = make(*self._contents)
        # Why the current files are not in use, or None if they are.
        self.problem: UnusableFile | None = None

    def refresh(self, approve: Callable[[T], None] | None = None) -> None:
        """Rereads the files, and rebuilds the value if they changed. `approve` may refuse it by raising UnusableFile.

        It compares contents, because a replaced symlink or a copy may keep the modification time.
        """
        try:
            if (contents := self._read()) != self._contents:
                value = self._make(*contents)
                if approve is not None:
                    approve(value)
                self.value, self._contents = value, contents
                logger.info("reloaded %s", ", ".join(map(str, self._paths)))
        except OSError as error:
            problem = as_problem(error, self._paths[0])
            if str(problem) != str(self.problem):
                logger.warning("the earlier files stay in use: %s", problem)
            self.problem = problem
        else:
            self.problem = None

    def _read(self) -> list[bytes]:
        return [read_file(path) for path in self._paths]


def as_problem(error: OSError, path: Path) -> UnusableFile:
    """Attributes an error of the system, such as a lack of file descriptors, to the file that was being tried."""
    if isinstance(error, UnusableFile):
        return error
    return UnusableFile(path, "system", f"{path} could not be tried: {error}")
