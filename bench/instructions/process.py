"""The process that fills the loads' stores at full speed, or runs the loads under Callgrind.

    python -m bench.instructions.process SIZES fill|run

`counting` starts it in the copy of one side's source. SIZES is a JSON object with the size of each load. A run leaves
LOAD.json, with the id of the process that Callgrind has profiled, and the paths of the load's parts.
"""

import json
import os
import sys
from multiprocessing import get_context
from pathlib import Path

import raftsched
from bench.instructions import node_loads, removal_loads, state_loads
from bench.instructions.parts import Parts

FILLS = {
    "midnight": state_loads.fill_midnight,
    "services": state_loads.fill_services,
    "removal-by-age": removal_loads.fill_by_age,
    "removal-of-one-offs": removal_loads.fill_one_offs,
    "removal-by-budget": removal_loads.fill_by_budget,
    "removal-by-count": removal_loads.fill_by_count,
}
RUNS = {
    "midnight": state_loads.run_midnight,
    "services": state_loads.run_services,
    "removal-by-age": removal_loads.run_by_age,
    "removal-of-one-offs": removal_loads.run_one_offs,
    "removal-by-budget": removal_loads.run_by_budget,
    "removal-by-count": removal_loads.run_by_count,
    "sends": node_loads.run_sends,
    "lone-job": node_loads.run_lone_job,
}


def _run(load: str, size: int) -> None:
    with Parts(Path("parts.so").resolve()) as parts:
        RUNS[load](Path(load).resolve(), size, parts)
    Path(f"{load}.json").write_text(json.dumps({"pid": os.getpid(), "paths": parts.paths}))


def main(sizes: dict[str, int], step: str) -> None:
    if not Path(raftsched.__file__).is_relative_to(Path.cwd()):
        sys.exit(f"raftsched was imported from {raftsched.__file__}, and not from the source that is to be counted")
    for load, size in sizes.items():
        if step == "run":
            # With a fork for each load, the slow imports happen once, and no load sees the memory of another.
            process = get_context("fork").Process(target=_run, args=(load, size), name=load)
            process.start()
            process.join()
            if process.exitcode:
                sys.exit(f"the load {load} has ended with the exit code {process.exitcode}")
        elif load in FILLS:
            FILLS[load](Path(load).resolve(), size)
    # The interpreter's cleanup takes seconds under Valgrind.
    os._exit(0)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]), sys.argv[2])
