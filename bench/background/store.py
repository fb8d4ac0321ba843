"""Fills a store with jobs that are not due for years, unless it is cached, and prints its directory.

Each checkout fills its own store, so this file also runs in another checkout's environment.
"""

import sys
from contextlib import closing
from pathlib import Path

from bench.midnight.stores import cached
from bench.support.fill import Registry
from raftsched import __version__
from raftsched.model import levels

_LATER_MS = 10 * 365 * 86_400_000


def filled_store(jobs: int, cache: Path) -> Path:
    def fill(store: Path) -> None:
        with closing(Registry(store)) as registry:
            registry.add(jobs, later_ms=registry.now_ms + _LATER_MS)

    return cached(cache / f"{__version__}_{levels.HIGHEST}_idle_{jobs}", fill)


if __name__ == "__main__":
    print(filled_store(int(sys.argv[1]), Path(sys.argv[2])))
