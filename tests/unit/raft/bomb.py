"""An object that shows whether anything has unpickled it."""

from pathlib import Path


class Bomb:
    """Makes a directory on the machine that unpickles it."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> tuple[object, tuple[Path]]:
        return Path.mkdir, (self.path,)
