"""Divides the instructions of a load into named parts, such as a command or Raft.

A part is a set of Python functions, without the other parts that they call. What runs outside all parts is not counted.

Callgrind sees only C functions. So each *path*, a sequence of parts that have called each other, runs inside its own
function from parts.c. Callgrind reports that function's inclusive cost, from which the longer paths are subtracted.
"""

import ctypes
import gc
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest.mock import patch

_PART_FUNCTION = re.compile(r"fn=part_([0-9a-f]{2})$")


@dataclass(slots=True)
class _Path:
    names: tuple[str, ...]
    # Takes a function, its positional arguments and its keyword arguments, and calls it.
    call: Callable[..., Any]
    # The paths that extend this one, by their last name.
    longer: dict[str, "_Path"] = field(default_factory=dict)


def _call(function: Callable[..., Any], arguments: tuple[Any, ...], keywords: dict[str, Any]) -> Any:
    return function(*arguments, **keywords)


class Parts(ExitStack):
    """Wraps functions so that they count for a part, until it is closed. Only one thread may call those functions.

    `library` is the compiled parts.c. Without it, a load runs in the same way, and nothing is counted.
    """

    def __init__(self, library: Path | None = None) -> None:
        super().__init__()
        self._library = ctypes.PyDLL(str(library)) if library else None
        # Every path so far. Its position is the number of its C function.
        self.paths: list[tuple[str, ...]] = []
        # The path that is running.
        self._current = _Path((), _call)

    def add(self, name: str, owner: object, attribute: str) -> None:
        """Counts a method of a class, or a function of a module, for the part `name`."""
        self.enter_context(patch.object(owner, attribute, self.wrap(name, getattr(owner, attribute))))

    def wrap(self, name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def counted(*arguments: Any, **keywords: Any) -> Any:
            outer = self._current
            self._current = path = outer.longer.get(name) or self._extend(outer, name)
            try:
                return path.call(function, arguments, keywords)
            finally:
                self._current = outer

        return counted

    def _extend(self, outer: _Path, name: str) -> _Path:
        path = outer.longer[name] = _Path((*outer.names, name), _call)
        if self._library:
            in_c = self._library[f"enter_{len(self.paths):02x}"]
            in_c.argtypes, in_c.restype = [ctypes.py_object] * 3, ctypes.py_object
            path.call = in_c
        self.paths.append(path.names)
        return path

    @contextmanager
    def counting(self) -> Iterator[None]:
        """Counts the parts that run in the block. Enter it once, from outside all parts."""
        if self._library:
            # The garbage collector then has a node's settings, and nothing left over from the setup.
            gc.collect()
            gc.freeze()
            gc.set_threshold(20_000)
            self._library.start_counting()
        yield
        if self._library:
            self._library.stop_counting()


def instructions_by_part(profile: Iterable[str], paths: Sequence[Sequence[str]]) -> dict[str, int]:
    """Reads the lines of a Callgrind profile, which has neither compressed names nor compressed positions."""
    counts: Counter[str] = Counter()
    path: Sequence[str] = ()
    for line in profile:
        if line.startswith("fn="):
            match = _PART_FUNCTION.match(line)
            path = paths[int(match[1], 16)] if match else ()
        elif path and line[:1].isdigit():
            # The line has a position, and then the function's own cost or the inclusive cost of its calls.
            cost = sum(map(int, line.split()[1:]))
            counts[path[-1]] += cost
            if len(path) > 1:
                counts[path[-2]] -= cost
    return dict(counts)
