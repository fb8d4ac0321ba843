"""Serves the benchmark's requests inside a system's application, with nothing but the standard library.

A request is a line of JSON on stdin: the name of a flow, its argument, and how many such flows run at once. The
response is a line of JSON on stdout, with the elapsed time and the flows' results.
"""

import json
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any

# The wakes that one flow times.
WAKES = 20
SLEEP_S = 0.001
# The limit for one request.
TIMEOUT_S = 600


def serve(version: str, flows: Mapping[str, Any], run: Callable[[Any, int, int], list[Any]]) -> None:
    """Announces the version and the names of the flows, and then calls `run` for each request until stdin ends."""
    print(json.dumps({"version": version, "flows": list(flows)}), flush=True)
    for line in sys.stdin:
        name, size, count = json.loads(line)
        began = time.perf_counter()
        results = run(flows[name], size, count)
        print(json.dumps({"elapsed_s": time.perf_counter() - began, "results": results}), flush=True)
