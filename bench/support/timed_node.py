"""Runs a node, and records the CPU time of its core thread's slowest poll.

    python -m bench.support.timed_node FILE node OPTIONS

Each new maximum is appended to FILE, in milliseconds. A poll includes its commit and any garbage collection.
"""

import sys
import time
from pathlib import Path

from raftsched.__main__ import run
from raftsched.node.engine import Engine


def main() -> None:
    path, poll, longest_s = Path(sys.argv.pop(1)), Engine.poll, 0.0

    def timed_poll(self: Engine) -> float:
        nonlocal longest_s
        began_s = time.thread_time()
        wait_s = poll(self)
        if (used_s := time.thread_time() - began_s) > longest_s:
            longest_s = used_s
            with path.open("a") as file:
                print(round(used_s * 1_000, 1), file=file)
        return wait_s

    Engine.poll = timed_poll  # type: ignore[method-assign]
    run()


if __name__ == "__main__":
    main()
