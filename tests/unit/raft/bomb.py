"""A pickle payload that reveals whether any code has unpickled it."""

from pathlib import Path


class Bomb:
    """Creates the directory `path` when it is unpickled."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> tuple[object, tuple[Path]]:
        return Path.mkdir, (self.path,)
