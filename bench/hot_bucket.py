"""Measures how fast a cluster runs a "hot bucket": a large number of uniform jobs that are all due in the same second.

    python -m bench.hot_bucket --jobs 100000 [--nodes 3] [--workers 2] [--runs 3] [--recurring] [--kill-leader] ...

The nodes and workers are real processes, and the default handler does nothing. The measured period, called the drain,
lasts from the due time until the last completion is on a quorum's disks and confirmed to its worker. The exit code is 1
if a job ran early or not at all.

Output fields of each run:
* create_per_s: jobs created per second. With --scattered or --workflows, the rate of preloading the stores.
* drain_s, drain_per_s: the length of the drain, and the jobs per second. Workers sample their confirmed completions
  every 10 ms.
* flatness: the rate of each tenth of the completions, and the slowest and last of these rates relative to the median.
  The first tenth includes the wait for the first lease.
* start_delay_ms: the time from the due time to the handler call, by the worker's clock.
* start_order: `displacement` is the distance between an execution's position in start order and in firing order, among
  `of` executions. `overtaken_by_ms` is how much earlier an execution that fired later had started. The workers'
  prefetch limits both.
* early_starts: handler calls before the due time. Must be 0.
* executions_started, extra_runs: distinct executions that started, and repeated handler calls. Repeats come from
  retries, and from leases that were lost with --kill-leader.
* completions_confirmed: completions that the cluster confirmed to workers. This equals the number of jobs, or slightly
  less after a lost lease.
* memory_mib: the `own_...` figures are private memory, mostly Python objects and uncommitted LMDB pages. They exclude
  the page cache, which RSS includes because a node maps its files. The peak is sampled every 250 ms, and `afterwards`
  is read from smaps_rollup.
* cpu_us_per_execution: each process's user and system time, from 1 s before the due time to the end, divided by the
  number of jobs. `total` limits the rate, since two cores supply 2,000,000 µs per second. A killed node is omitted.
* disk_bytes_per_job_created, disk_bytes_per_execution: the growth of one node's files during creation and during the
  drain. This is space used and not bytes written, because LMDB reuses pages and the log is compacted.
* written_bytes_per_execution: the bytes that each node wrote during the drain, from /proc/PID/io. This is an upper
  bound: recent kernels count a whole page-cache folio, up to hundreds of KiB, when one page is written. strace shows a
  tenth as much.
* commits: the LMDB commits of each node's log and store during the drain. Each costs one fdatasync, or two if the meta
  page is synced separately. Commits are few because one log entry covers many executions.
* read_back: the number of random executions that were read individually and found to have succeeded.

The PNG plots handler starts and confirmed completions against the seconds since the due time. The horizontal gap
between the curves is the time from a start to its confirmation. A flat stretch is a pause of the leader, for a disk
flush or an election.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Any

from bench.support.drain import Drain, measure_drain
from bench.support.drain_curve import draw
from bench.support.fill import WORKFLOW
from bench.support.machine import OUT, describe_run


def parse(argv: Sequence[str] | None = None, description: str | None = __doc__) -> argparse.Namespace:
    """Parses the options of this benchmark. Other benchmarks use it to configure their hot-bucket runs."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=100_000)
    parser.add_argument("--nodes", type=int, default=3, choices=(1, 3, 5))
    parser.add_argument("--workers", type=int, default=2, help="worker processes (2)")
    parser.add_argument("--runs", type=int, default=1, help="repetitions, each on a new cluster (1)")
    parser.add_argument("--payload-bytes", type=int, default=0)
    parser.add_argument("--tenants", type=int, default=0, help="assign jobs round-robin to this many tenants (none)")
    parser.add_argument("--priorities", type=int, default=1, help="assign this many priorities round-robin (1)")
    parser.add_argument("--settings", action="store_true", help="add labels, a JSON payload, retries and a timeout")
    parser.add_argument("--handler", default="noop", choices=("noop", "thread", "failing", "dedup"))
    parser.add_argument("--workflows", action="store_true", help="group the jobs into workflows of five steps")
    parser.add_argument("--repeat-pages", action="store_true", help="for bench.shapes: replay the requests of --pages")
    parser.add_argument("--streams", type=int, default=0, help="open this many event streams, and scrape each second")
    parser.add_argument(
        "--python", default=sys.executable, help="interpreter for nodes and workers, to measure another release"
    )
    parser.add_argument("--due", type=int, help="with --scattered: the number of due jobs (a fifth)")
    parser.add_argument("--recurring", action="store_true", help="hourly cron jobs instead of one-offs")
    parser.add_argument(
        "--scattered",
        type=int,
        default=0,
        metavar="REGISTRY",
        help="register this many jobs, of which a random fifth is due; replaces --jobs",
    )
    parser.add_argument("--async-handler-ms", type=float, default=0, help="use async handlers that sleep this long")
    parser.add_argument("--concurrency", type=int, help="concurrent handlers per worker (SDK default; 2,000 if async)")
    parser.add_argument("--kill-leader", action="store_true", help="kill the leader when 30 percent of jobs are done")
    parser.add_argument("--pages", type=int, default=0, help="dashboard pages to keep open; needs Chromium (0)")
    parser.add_argument("--creators", type=int, default=3, help="concurrent batch creates (3)")
    parser.add_argument("--session-ttl-ms", type=int, default=10_000)
    parser.add_argument("--lead-s", type=float, help="seconds from the first create to the due time (estimated)")
    parser.add_argument(
        "--timeout-s",
        "--patience-s",  # released name
        type=float,
        default=300.0,
        help="give up this long after the due time (300)",
    )
    parser.add_argument("--data", type=Path, help="parent directory for the nodes' data (a temporary directory)")
    parser.add_argument("--out", type=Path, default=OUT, help="directory for the JSON and PNG (build/bench)")
    arguments = parser.parse_args(argv)
    if arguments.workflows:
        others = ("scattered", "recurring", "tenants", "payload_bytes", "settings", "priorities", "handler")
        if any(getattr(arguments, name) != parser.get_default(name) for name in (*others, "async_handler_ms")):
            parser.error("--workflows works only with plain one-off jobs")
        arguments.jobs += -arguments.jobs % len(WORKFLOW)
    if arguments.scattered:
        if arguments.recurring or arguments.tenants or arguments.payload_bytes:
            parser.error("--scattered works only with plain one-off jobs")
        arguments.jobs = arguments.due or arguments.scattered // 5
    if arguments.async_handler_ms and arguments.concurrency is None:
        arguments.concurrency = 2_000
    return arguments


def name_of(arguments: argparse.Namespace) -> str:
    """Returns the base name of the result files for this combination of options."""
    parts = [f"hot_bucket_{arguments.jobs}", "recurring" if arguments.recurring else "once"]
    parts += [f"{arguments.nodes}_nodes"] if arguments.nodes != 3 else []
    parts += [f"{arguments.tenants}_tenants"] if arguments.tenants else []
    parts += [f"{arguments.priorities}_priorities"] if arguments.priorities > 1 else []
    parts += ["workflows"] if arguments.workflows else []
    parts += ["settings"] if arguments.settings else []
    parts += [arguments.handler] if arguments.handler != "noop" else []
    parts += [f"{arguments.streams}_streams"] if arguments.streams else []
    parts += [f"{arguments.payload_bytes}_bytes"] if arguments.payload_bytes else []
    parts += [f"of_{arguments.scattered}"] if arguments.scattered else []
    parts += [f"wait_{arguments.async_handler_ms:g}_ms"] if arguments.async_handler_ms else []
    parts += [f"{arguments.pages}_pages"] if arguments.pages else []
    parts += ["kill"] if arguments.kill_leader else []
    return "_".join(parts)


def one_run(arguments: argparse.Namespace) -> Drain:
    with tempfile.TemporaryDirectory(prefix="raftsched-hot-", dir=arguments.data) as directory:
        return measure_drain(arguments, Path(directory))


def all_ran(result: dict[str, Any], jobs: int) -> bool:
    return result["executions_started"] == jobs and not result["early_starts"]


def main() -> int:
    arguments = parse()
    drains = [one_run(arguments) for _ in range(arguments.runs)]
    results = [drain.result for drain in drains]
    rates = [result["drain_per_s"] for result in results]
    document = {
        "benchmark": "hot_bucket",
        **describe_run(arguments.data),
        "drain_per_s": {"median": round(median(rates)), "min": min(rates), "max": max(rates)},
        "drain_s": median(result["drain_s"] for result in results),
        "create_per_s": median(result["create_per_s"] for result in results),
        "runs": results,
    }
    arguments.out.mkdir(parents=True, exist_ok=True)
    files = arguments.out / name_of(arguments)
    # Plot the run with the median rate. With an even number of runs, plot the faster of the middle two.
    shown = sorted(drains, key=lambda drain: drain.result["drain_per_s"])[len(drains) // 2]
    title = f"{arguments.jobs:,} jobs due at once, {arguments.nodes} nodes"
    draw(files.with_suffix(".png"), title, shown.curves)
    text = json.dumps(document, indent=2)
    files.with_suffix(".json").write_text(text + "\n")
    print(text)
    return 0 if all(all_ran(result, arguments.jobs) for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
