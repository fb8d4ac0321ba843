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
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from typing import Any, Self

from bench.support import single_sends
from bench.support.company import START_MS, Company
from bench.support.machine import describe_run
from bench.support.memory import private_bytes
from bench.support.single_machine import calibrate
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


@dataclass
class _Year:
    """The company and its measurements. They pass from process to process, while the node is down."""

    company: Company
    directory: Path
    month_hours: int
    months: list[Month] = field(default_factory=list)
    # The executions that had ended before the current month, and that month's CPU time and calibrations so far.
    ended_before: int = 0
    cpu_s: float = 0.0
    calibrations_s: list[float] = field(default_factory=list)

    def after(self, hours: Sequence[int]) -> Self:
        """Starts the node, runs these hours, and stops it."""
        asyncio.run(self._run(hours))
        return self

    async def _run(self, hours: Sequence[int]) -> None:
        await self.company.start(START_MS + hours[0] * HOUR_MS)
        try:
            for hour in hours:
                began_s = time.process_time()
                await self.company.run_hour(START_MS + hour * HOUR_MS)
                self.cpu_s += time.process_time() - began_s
                if hour % CALIBRATE_EVERY_HOURS == 0:
                    self.calibrations_s.append(calibrate(self.directory))
                if (hour + 1) % self.month_hours == 0:
                    self._end_month()
        finally:
            await self.company.stop()

    def _end_month(self) -> None:
        executions = self.company.ended - self.ended_before
        costs = {
            "executions": executions,
            "cpu_us_per_execution": round(1e6 * self.cpu_s / executions, 1),
            "relative_cpu": round((self.cpu_s / executions) / statistics.mean(self.calibrations_s), 5),
        }
        self.months.append(month := {"month": len(self.months) + 1, **costs, **_sizes(self.company, self.directory)})
        self.ended_before, self.cpu_s, self.calibrations_s = self.company.ended, 0.0, []
        print(*(f"{name} {month[name]:,}" for name in ("month", *JUDGED)), sep=", ", file=sys.stderr)


def run(directory: Path, months: int, retention: RetentionSettings = KEEP_A_MONTH) -> list[Month]:
    """Each start of the node gets a new process, since one that has held another node keeps a fragmented heap."""
    year = _Year(Company(directory, retention), directory, MONTH_HOURS)
    with ProcessPoolExecutor(1, max_tasks_per_child=1) as processes:
        for is_down, hours in groupby(range(months * MONTH_HOURS), OUTAGE_HOURS.__contains__):
            if not is_down:
                year = processes.submit(year.after, [*hours]).result()
    return year.months


def _sizes(company: Company, directory: Path) -> Month:
    core = company.node.core
    core.machine.commit()
    gc.collect()
    # glibc keeps freed memory, such as that of the calibrations.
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
            periods = run(Path(directory), arguments.months, retention)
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
