"""Runs a year of a small company's load on a simulated clock, and checks that the node's costs stay level.

    python -m bench.year [--months N] [--default-retention]
    python -m bench.year --sends 200 [--days N] [--scale N]

The exit code is 1 if the store's size, the memory or the CPU time per execution of any later month differs from that of
the second month by more than `bound_percent`. With `--sends`, single sends run against the Helm chart's size budget.
The store must then fit at the end of every day, within the 2 % at which a node counts the budget as met. Once every age
limit has been reached, the days are compared by the store's size, the history that fits, and the request ids.
bench/README.md describes the method.
"""

import argparse
import asyncio
import ctypes
import gc
import json
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.support import single_sends
from bench.support.company import START_MS, Company
from bench.support.machine import describe_run
from bench.support.memory import private_bytes
from bench.support.single_machine import Bench, ack
from raftsched.dispatch.eviction_loop import TOLERANCE
from raftsched.model.limits import HOUR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.store.environment import TABLE_NAMES

BOUND_PERCENT = 10.0
JUDGED = ("store_bytes", "memory_bytes", "relative_cpu")
JUDGED_OF_SENDS = ("store_bytes", "history_hours", "request_ids")
# A month is as long as the default retention, so the second month is the first that removes as much as it adds.
MONTH_HOURS = 30 * 24
CALIBRATE_EVERY_HOURS = 5
# By default, the audit trail, the change feed and the resolved alerts take a year or more to fill under this load.
KEEP_A_MONTH = RetentionSettings(audit_age_ms=MONTH_HOURS * HOUR_MS, event_age_ms=MONTH_HOURS * HOUR_MS)
# The hours, counted from the start, in which the node is down: six in the fifth month, and a day in the ninth.
OUTAGE_HOURS = frozenset([*range(3_117, 3_123), *range(6_010, 6_034)])

Month = dict[str, Any]


async def run(directory: Path, months: int, retention: RetentionSettings = KEEP_A_MONTH) -> list[Month]:
    company, measured = Company(directory, retention), []
    try:
        for month in range(months):
            before, cpu_s, calibrations_s = company.ended, 0.0, []
            for hour in range(month * MONTH_HOURS, (month + 1) * MONTH_HOURS):
                if hour in OUTAGE_HOURS:
                    await company.stop()
                    continue
                await company.start(now_ms := START_MS + hour * HOUR_MS)
                began_s = time.process_time()
                await company.run_hour(now_ms)
                cpu_s += time.process_time() - began_s
                if hour % CALIBRATE_EVERY_HOURS == 0:
                    calibrations_s.append(_calibrate(directory))
            executions = company.ended - before
            costs = {
                "executions": executions,
                "cpu_us_per_execution": round(1e6 * cpu_s / executions, 1),
                "relative_cpu": round((cpu_s / executions) / statistics.mean(calibrations_s), 5),
            }
            measured.append({"month": month + 1, **costs, **_sizes(company, directory)})
            print(*(f"{name} {measured[-1][name]:,}" for name in ("month", *JUDGED)), sep=", ", file=sys.stderr)
    finally:
        await company.stop()
    return measured


def _calibrate(directory: Path) -> float:
    """Returns the CPU time of a fixed piece of work, which changes only with the speed of a shared machine.

    The work is a few executions on a new store. A small loop would not do: programs that compete for the processor's
    caches slow it down less than they slow a node.
    """
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        bench = Bench(Path(scratch))
        for _ in range(3):
            bench.do(ack(bench.create_and_lease(20)[1]))
        bench.machine.close()
    return bench.total_s


def _sizes(company: Company, directory: Path) -> Month:
    core = company.node.core
    core.machine.commit()
    gc.collect()
    # glibc keeps freed memory, including that of the node before a restart, which a new process would not have.
    ctypes.CDLL(None).malloc_trim(0)
    with core.store.read() as view:
        tables = {name: view.txn.stat(getattr(view.tables, name)) for name in TABLE_NAMES}
        return {
            "store_bytes": view.used_bytes,
            "memory_bytes": private_bytes(os.getpid()),
            "files_bytes": sum(512 * file.stat().st_blocks for file in directory.rglob("*.mdb")),
            "python_blocks": sys.getallocatedblocks(),
            "applied_index": core.machine.applied_index,
            "rows": {name: one["entries"] for name, one in tables.items()},
            "pages": {name: one["leaf_pages"] + one["overflow_pages"] for name, one in tables.items()},
        }


def drift_percent(months: Sequence[Month], figure: str) -> float:
    """Returns the largest deviation of a later month from the second month, with its sign."""
    return max((100 * (month[figure] / months[1][figure] - 1) for month in months[2:]), key=abs)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--months", type=int, default=12, help="months of 30 days, at least 3 (12)")
    parser.add_argument("--default-retention", action="store_true", help="do not limit the logs to 30 days")
    parser.add_argument("--sends", type=int, help="single sends a second, in place of the company's load")
    parser.add_argument("--days", type=int, default=35, help="with --sends: days, at least 33 (35)")
    parser.add_argument("--scale", type=int, default=5_000, help="with --sends: divides the rate and all sizes (5000)")
    parser.add_argument("--data", type=Path, help="parent directory for the node's data (a temporary directory)")
    parser.add_argument("--out", type=Path, help="also write the JSON result to this directory")
    arguments = parser.parse_args()
    if min(arguments.months, arguments.days - single_sends.FILLING_DAYS) < 3:
        parser.error("too few --months or --days: the state must fill first, and then later ones are compared")
    retention = RetentionSettings() if arguments.default_retention else KEEP_A_MONTH
    with tempfile.TemporaryDirectory(prefix="raftsched-year-", dir=arguments.data) as directory:
        if arguments.sends:
            days, scale = arguments.days, arguments.scale
            every = asyncio.run(single_sends.run(Path(directory), per_s=arguments.sends, days=days, scale=scale))
            periods, budget_bytes = every[single_sends.FILLING_DAYS :], single_sends.BUDGET_BYTES // scale
            measured = {"scale": scale, "budget_bytes": budget_bytes, "days": every}
        else:
            periods = asyncio.run(run(Path(directory), arguments.months, retention))
            measured = {"months": periods}
    drifts = {figure: drift_percent(periods, figure) for figure in (JUDGED_OF_SENDS if arguments.sends else JUDGED)}
    within_bound = {figure: abs(drift) <= BOUND_PERCENT for figure, drift in drifts.items()}
    if arguments.sends:
        within_bound["budget_bytes"] = all(day["store_bytes"] <= budget_bytes * (1 + TOLERANCE) for day in every)
    result = {
        "benchmark": "year",
        **describe_run(arguments.data),
        **measured,
        "drift_percent": {figure: round(drift, 1) for figure, drift in drifts.items()},
        "bound_percent": BOUND_PERCENT,
        "within_bound": within_bound,
    }
    text = json.dumps(result, indent=2)
    if arguments.out is not None:
        arguments.out.mkdir(parents=True, exist_ok=True)
        (arguments.out / ("year_sends.json" if arguments.sends else "year.json")).write_text(text + "\n")
    print(text)
    return 0 if all(within_bound.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
