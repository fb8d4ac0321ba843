"""Measures a fleet of many small workers whose handlers take time, and of senders of single jobs.

    python -m bench.fleet [SCENARIO] [--workers 50 200 500] [--nodes 1 3] [--systems raftsched asynq nats]
    python -m bench.fleet send --peers --rounds 3
    python -m bench.fleet send --release CHECKOUT --rounds 3

Scenarios:
* backlog: connected workers get a deep backlog.
* idle: there are no jobs.
* start: all workers start at once into a backlog.
* failover: the leader is killed during a backlog, which is then drained.
* midnight: the mixed workload of bench.midnight comes due, and is drained.
* send: 200 senders make one call at a time, together at most 10,000 a second, and 200 workers run the jobs.
* send-three-nodes, send-protected, send-keys: the same on three nodes; with TLS and roles; with a key for each job.
* send-light: 10 senders send 100 jobs a second to 20 workers.
* send-alone: one sender sends in a loop, and there are no workers.
* overload: 2,000 senders offer three times the rate of `send` for a minute, in an open loop.

Each run prints a line of JSON and is merged into --out. The exit code is 1 if a run gave no figure, or if this
checkout's nodes ran a job twice, left one unfinished or lost a session.

Output fields:
* per_s: jobs per second whose handler ended for the first time; in a failover, before the kill. Without workers,
  this field and the costs per execution count accepted sends.
* slots_busy: per_s as a share of the rate that the slots allow.
* cores, cpu_us_per_execution: the CPU use of each node, and of all workers together with the senders in their
  process.
* thread_cores: each node's cores, divided into its event loop, its core thread, gRPC's own threads and the others.
  Much of grpcio's work runs on the event loop, and counts there.
* written_bytes_per_execution: the bytes of each server's write calls. A peer's may include its responses.
* offered_per_s, sent_per_s: the sends that began, and that were accepted.
* failed, send_ms, start_ms: of the sends that began, the number that failed, the time until they were accepted, and the
  time until their handlers started.
* capacity, served_share: the rate of `send`, and per_s in the overload as a share of it.
* before, after: the figures of sends at a quarter of the capacity, before the overload and --recover-s after it.
* accepted: the accepted sends of the whole run.
* to_rate_s: the time from the start or the kill until the rate stays at 80 % of per_s; null if it never does.
* drain_s: the time from the due time until the cluster has stored the last completion.
* unfinished: jobs that have not run, or that the cluster has not completed, after --timeout-s. With senders: accepted
  jobs that have not run.
* sessions: the sessions at the end; null if the node did not respond.
* sessions_lost, sessions_lapsed: how often a session ended, and how often a worker stopped its handlers because no
  renewal arrived.
* ran, ran_twice, each_second: the jobs that ran, that ran more than once, and that ran in each second of the run.
* node_mib: the highest private memory of any node.
"""

import argparse
import itertools
import json
import resource
import shutil
import sys
import tempfile
import time
from dataclasses import asdict, fields, replace
from pathlib import Path
from typing import Any

from bench.compare.packages import CannotInstall, cache_directory
from bench.fleet import results
from bench.fleet.meter import NoFigure
from bench.fleet.peers import PEERS, TITLES, Peer
from bench.fleet.point import POINTS, Point, capacity_point
from bench.fleet.scenarios import Checkout, Raftsched
from bench.support.machine import OUT, commit, describe_run
from raftsched.client import RaftschedError

_USUAL = Point()
# Redis replays its whole log at each start, so asynq gets no more jobs than it needs.
_ASYNQ_BACKLOG = 200_000
_FAULTS = ("ran_twice", "unfinished", "sessions_lost", "sessions_lapsed")


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", nargs="?", default=_USUAL.scenario, choices=POINTS)
    parser.add_argument("--workers", type=int, nargs="+", help="sizes of the fleet (500)")
    parser.add_argument("--nodes", type=int, nargs="+", choices=(1, 3, 5), help="sizes of the cluster (1; failover: 3)")
    parser.add_argument("--language", default=_USUAL.language, choices=("go", "python"), help="the workers' SDK (go)")
    parser.add_argument("--protected", action="store_true", default=None, help="use TLS, the cluster secret and roles")
    parser.add_argument(
        "--open-loop", action=argparse.BooleanOptionalAction, help="senders do not wait for responses (in overload)"
    )
    parser.add_argument(
        "--backlog", type=int, help="due jobs (600,000; asynq: 200,000; failover: 300,000; midnight: 2,000,000)"
    )
    for name, meaning in {
        "slots": "handlers that each worker runs at once",
        "handler_ms": "mean time of a handler",
        "warm_up_s": "time under load before the measurement",
        "measure_s": "length of the measurement",
        "registered": "midnight: total number of jobs, if more than the backlog",
        "start_s": "midnight: time for nodes and workers to start",
        "timeout_s": "longest wait for the drain; with senders, 120",
        "senders": "senders of single jobs",
        "rate": "most sends a second, of all senders",
        "send_timeout_s": "deadline of a send; in overload, 2",
        "capacity": "overload: assume this rate of `send`, instead of measuring it for each run",
        "recover_s": "overload: time from its end until the latency is measured again",
    }.items():
        usual = getattr(_USUAL, name)
        parser.add_argument(
            f"--{name.replace('_', '-')}", type=type(usual), help=f"{meaning} ({usual:g})" if usual else meaning
        )
    parser.add_argument(
        "--systems",
        nargs="+",
        choices=("raftsched", "release", *TITLES),
        help="measured in turns (raftsched, and release with --release); "
        "asynq has one server, and NATS the most of --nodes",
    )
    parser.add_argument("--peers", action="store_true", help="add the other systems that can run the scenario")
    parser.add_argument("--release", type=Checkout.at, help="a checkout of another commit, installed in its .venv")
    parser.add_argument("--same-store", action="store_true", help="this checkout uses the store that --release fills")
    parser.add_argument("--cold", action="store_true", help="midnight: drop the store from the page cache first")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--prepare", action="store_true", help="only build the programs and fill the stores")
    parser.add_argument("--stores", type=Path, help="caches the filled stores (stores in $RAFTSCHED_BENCH_CACHE)")
    parser.add_argument("--data", type=Path, help="put each run's data and logs below this directory")
    parser.add_argument("--keep", action="store_true", help="keep each run's data and logs")
    parser.add_argument("--out", type=Path, default=OUT / "fleet.json")
    arguments = parser.parse_args()
    scenario, usual, peers = arguments.scenario, POINTS[arguments.scenario], PEERS.get(arguments.scenario, ())
    for name, value in (asdict(usual) | {"nodes": [usual.nodes], "workers": [usual.workers], "backlog": 0}).items():
        if getattr(arguments, name, None) is None:
            setattr(arguments, name, value)
    arguments.systems = arguments.systems or (["raftsched", "release"] if arguments.release else ["raftsched"])
    arguments.systems += peers if arguments.peers else ()
    systems = set(arguments.systems)
    if scenario == "send-alone" and (arguments.workers, arguments.senders, arguments.rate) != ([0], 1, usual.rate):
        parser.error("send-alone takes no --workers, --senders or --rate")
    if min(arguments.slots, arguments.rounds) < 1 or (usual.workers and min(arguments.workers) < 1):
        parser.error("--workers, --slots and --rounds must be at least 1")
    if usual.senders and min(arguments.senders, arguments.rate, arguments.warm_up_s, arguments.measure_s) <= 0:
        parser.error("--senders, --rate, --warm-up-s and --measure-s must be above 0")
    if bool(usual.senders) != bool(arguments.senders) or (usual.senders and arguments.language != "go"):
        parser.error("senders run only in the scenarios send* and overload, and with Go workers")
    if ("release" in systems) != bool(arguments.release):
        parser.error("--release and the system release need each other")
    if arguments.same_store and not arguments.release:
        parser.error("--same-store needs --release")
    if arguments.cold and scenario != "midnight":
        parser.error("--cold is only for the scenario midnight")
    if unable := (systems & set(TITLES)) - set(peers):
        parser.error(f"{' and '.join(sorted(unable))} cannot run the scenario {scenario}")
    if systems & set(TITLES) and (arguments.protected or arguments.language != "go"):
        parser.error("the other systems run only with Go workers and without --protected")
    if scenario == "failover" and 1 in arguments.nodes:
        parser.error("a failover needs at least three nodes")
    if scenario == "midnight" and (arguments.protected or arguments.start_s >= 60):
        parser.error("midnight needs a --start-s below 60, and shifts the clock, which --protected does not allow")
    return arguments


def system_of(name: str, arguments: argparse.Namespace) -> Raftsched | Peer:
    stores = (arguments.stores or cache_directory() / "stores").resolve()
    if name in TITLES:
        return Peer(name, stores)
    if name == "raftsched":
        return Raftsched(Checkout(), stores, arguments.release if arguments.same_store else None)
    return Raftsched(arguments.release, stores)


def point_of(name: str, workers: int, nodes: int, arguments: argparse.Namespace) -> Point:
    given = Point(**{field.name: getattr(arguments, field.name) for field in fields(Point)})
    if backlog := POINTS[given.scenario].backlog:
        backlog = given.backlog or (_ASYNQ_BACKLOG if name == "asynq" else backlog)
    nodes = {"asynq": 1, "nats": max(arguments.nodes)}.get(name, nodes)
    return replace(given, workers=workers, nodes=nodes, backlog=backlog)


def measure(system: Raftsched | Peer, point: Point, arguments: argparse.Namespace) -> dict[str, Any]:
    """Runs one point and prints its figures. A failed run has only the field "error", so that a sweep can continue."""
    if point.scenario == "overload" and not point.capacity:
        if not (capacity := measure(system, capacity_point(point), arguments).get("per_s")):
            return {"error": "the capacity could not be measured"}
        point = replace(point, capacity=capacity)
    directory, began_s = Path(tempfile.mkdtemp(prefix="raftsched-fleet-", dir=arguments.data)).resolve(), time.time()
    try:
        figures = system.run(point, directory)
    except (AssertionError, CannotInstall, NoFigure, RaftschedError) as error:
        figures = {"error": str(error)}
    finally:
        if not arguments.keep:
            shutil.rmtree(directory)
    line = {
        "scenario": point.scenario,
        "system": system.title,
        "nodes": point.nodes,
        "workers": point.workers,
        **figures,
    }
    print(json.dumps({**line, "took_s": round(time.time() - began_s)}), flush=True)
    return figures


def main() -> int:
    arguments = parse()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    systems = {name: system_of(name, arguments) for name in arguments.systems}
    plan: dict[tuple[str, Point], list[dict[str, Any]]] = {
        (name, point_of(name, workers, nodes, arguments)): []
        for workers, nodes, name in itertools.product(arguments.workers, arguments.nodes, systems)
    }
    if arguments.prepare:
        for name, point in plan:
            print(systems[name].prepare(point) or f"{name} needs no store")
        return 0
    header, has_failed, release = describe_run(arguments.data), False, arguments.release
    of_release = {"version": release.version, "commit": commit(release.root)} if release else {}
    for number in range(arguments.rounds):
        for (name, point), runs in reversed(plan.items()) if number % 2 else plan.items():
            figures = measure(systems[name], point, arguments)
            if "error" in figures or (name == "raftsched" and any(map(figures.get, _FAULTS))):
                has_failed = True
            if "error" not in figures:
                runs.append(header | (of_release if name == "release" else {}) | figures)
                results.merge(arguments.out, systems[name].title, point, runs)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
