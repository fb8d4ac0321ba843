"""Writes the tables of docs/benchmarks.md and the figures of README.md, from the files in bench/results.

    python -m bench.page [OUT]

OUT is a directory that bench/published has filled. Its results first replace those of the same name in bench/results.
In a page, everything between the lines `<!-- generated: NAME -->` and `<!-- end -->` comes from the function NAME.
"""

import argparse
import json
import re
import shutil
import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from statistics import median
from typing import Any

ROOT = Path(__file__).parents[1]
RESULTS = ROOT / "bench" / "results"
PAGES = (ROOT / "docs" / "benchmarks.md", ROOT / "README.md")
_GENERATED = re.compile(r"^(<!-- generated: (\w+) -->\n).*?^(?=<!-- end -->)", re.MULTILINE | re.DOTALL)
_SYSTEMS = ("raftsched", "asynq", "NATS JetStream")
_OTHER_RUN = "†"
_MIDNIGHT_TARGET_S, _DESIGN_JOBS = 60, 100_000_000

Json = Mapping[str, Any]
BLOCKS: dict[str, Callable[[], str]] = {}


def block(function: Callable[[], str]) -> Callable[[], str]:
    BLOCKS[function.__name__] = function
    return function


def read(name: str) -> Any:
    return json.loads((RESULTS / name).read_text())


def read_lines(name: str) -> list[Any]:
    return [*map(json.loads, (RESULTS / name).read_text().splitlines())]


def number(value: float) -> str:
    """Rounds to three significant digits, which is more than any run repeats."""
    return f"{float(f'{value:.3g}'):,.10g}"


def middle(runs: Iterable[Json], figure: Callable[[Json], float]) -> str:
    return number(median(map(figure, runs)))


def of_nodes(figures: Json) -> float:
    """Returns the highest figure of any server, among those of all processes."""
    return float(max(value for name, value in figures.items() if name.startswith("node")))


def nodes(count: int) -> str:
    return {1: "one node", 3: "three nodes", 5: "five nodes"}[count]


def wrapped(text: str) -> str:
    return textwrap.fill(text, 120, break_long_words=False, break_on_hyphens=False) + "\n"


def measured_on(runs: Iterable[Json]) -> str:
    """Names the releases and machines in the headers of the runs."""

    def one(run: Json) -> str:
        machine = run.get("machine")
        return str(run["version"]) + (f" with {machine['cores']} cores ({machine['processor']})" if machine else "")

    return " and on ".join(sorted(set(map(one, runs))))


def table(name: str, runs: Iterable[Json], head: Sequence[str], rows: Sequence[Sequence[str]], note: str = "") -> str:
    """Returns a table, and below it the origin of its figures: the file `name`, with the headers `runs`."""
    lines = [f"| {' | '.join(row)} |" for row in (head, *rows)]
    lines.insert(1, "|---" * len(head) + "|")
    if any(_OTHER_RUN in line for line in lines):
        note += f" A figure with {_OTHER_RUN} is from another run than raftsched's."
    return "\n".join(lines) + "\n\n" + wrapped(f"[Measured](../bench/results/{name}) on {measured_on(runs)}.{note}")


def runs_of(points: Iterable[Json]) -> list[Json]:
    return [run for point in points for run in point["runs"]]


def apart(peer: Json, own: Json) -> str:
    """Marks a peer's point that was not measured in turns with raftsched's. The runs of one command share a date."""
    return "" if peer["runs"][0]["date"] == own["runs"][0]["date"] else f" {_OTHER_RUN}"


def sent(scenario: str) -> dict[str, Json]:
    return {point["system"]: point for point in read("sends.json")["points"] if point["scenario"] == scenario}


def drain_s(point: Json) -> str:
    return f"{median(run['drain_s'] for run in point['runs']):.0f} s"


def registered(point: Json) -> int:
    return int(max(point["backlog"], point["registered"]))


@block
def headline() -> str:
    """Returns the README's figures. Each row names its release and processor, because they come from separate runs."""
    whole, costs, kills = read("day.json"), read("schedule_costs.json"), read("failover.json")
    elapsed_us = {row["call"]: row["cost"]["elapsed_us"] for row in costs["rows"]}
    alone, light = sent("send-alone")["raftsched"], sent("send-light")["raftsched"]
    alone_ms, light_ms = (middle(point["runs"], lambda run: run["send_ms"]["p50"]) for point in (alone, light))
    resumed_ms = kills["first_dispatch_after_kill_ms"]
    midnights = read("midnight.json")["points"]
    one, three = (point for point in midnights if point["system"] == "raftsched")
    before = next(point for point in midnights if point["system"] != "raftsched")
    normal, during = (whole["phases"][name]["late_s"] for name in ("normal", "midnight"))

    def verdict(took_s: float) -> str:
        return f"{'meets' if took_s <= _MIDNIGHT_TARGET_S else 'misses'} the target"

    def drained(point: Json) -> str:
        return f"{drain_s(point)}, which {verdict(median(run['drain_s'] for run in point['runs']))}"

    took_s = whole["phases"]["midnight"]["seconds"]
    whole_drained = f"takes {'' if has_ended(whole) else 'over '}{took_s:.0f} s, which **{verdict(took_s)}**"
    figures: list[tuple[str, str, list[Json]]] = [
        (
            f"The whole day on one node: {whole['jobs']:,} jobs, {whole['rate']:,} due each second, and the midnight",
            f"At the normal rate, 99 % of the jobs start within {number(normal['p99'])} s; the target is 5 s for all. "
            f"The midnight {whole_drained}, and delays some other jobs by up to {number(during['max'])} s."
            + ticks_note(whole),
            [whole],
        ),
        (
            f"The midnight alone: {one['backlog']:,} of {registered(one):,} registered jobs, for {one['workers']} "
            f"workers whose handlers take {one['handler_ms']:g} ms",
            f"One node takes {drained(one)}; {before['system']} takes {drain_s(before)} in the same run. "
            f"Three nodes take {drained(three)}.",
            runs_of([one, three]),
        ),
        (
            f"{costs['count']:,} schedules on one node",
            f"Importing them takes {number(elapsed_us['import'] * costs['count'] / 1e6)} s. Editing one takes "
            f"{number(elapsed_us['edit'] / 1e3)} ms, and listing one user's takes "
            f"{number(elapsed_us['list'] / 1e3)} ms.",
            [costs],
        ),
        (
            "Sending a job to one node",
            f"The median send takes {alone_ms} ms, so one sender in a loop sends {number(alone['per_s'])} jobs a "
            f"second. It takes {light_ms} ms while workers run {light['rate']} jobs a second.",
            runs_of([alone, light]),
        ),
        (
            f"Failover: the leader of three nodes is killed, {kills['kills']} times",
            f"Jobs start again after {number(resumed_ms['p50'])} ms at the median, and {number(resumed_ms['max'])} ms "
            f"at worst. Of {kills['targets']:,} executions, {kills['lost']} were lost and {kills['duplicates']} ran "
            "twice.",
            [kills],
        ),
    ]

    def measured_on(runs: list[Json]) -> str:
        places = {"{}, {cores} cores of {processor}".format(run["version"], **run["machine"]) for run in runs}
        return "; ".join(sorted(places))

    rows = [f"| {load} | {result} | {measured_on(runs)} |\n" for load, result, runs in figures]
    return f"| Load | Result | Measured on |\n|---|---|---|\n{''.join(rows)}"


@block
def midnight() -> str:
    points = sorted(read("midnight.json")["points"], key=lambda point: point["nodes"])
    rows = [
        (
            nodes(point["nodes"]),
            point["runs"][0]["version"],
            f"**{drain_s(point)}**",
            number(point["per_s"]),
            middle(point["runs"], lambda run: of_nodes(run["cpu_us_per_execution"])) + " µs",
            middle(point["runs"], lambda run: run["node_mib"]) + " MiB",
        )
        for point in points
    ]
    head = ("Cluster", "Release", "Time to drain", "Executions/s", "Node CPU per execution", "Node memory")
    return table("midnight.json", runs_of(points), head, rows)


def late_s(late: Json | None, *names: str) -> str:
    return " / ".join(number(late[name]) for name in names) + " s" if late else ""


def has_ended(result: Json) -> bool:
    """Whether a run of bench.day has waited for all its ticks. It does not if its midnight never drains."""
    return result.get("drain_s", 0) is not None


def ticks_note(result: Json) -> str:
    missing = f"{result['lost']:,} {'were lost' if has_ended(result) else 'had not run at the end,'}"
    return f" Of {result['ticks']:,} ticks, {missing} and {result['ran_twice']:,} ran twice."


@block
def day() -> str:
    result = read("day.json")
    titles = {"normal": "Normal", "midnight": "Midnight"} | ({"after": "Afterwards"} if has_ended(result) else {})
    phases = [result["phases"][name] for name in titles]
    figures: dict[str, Callable[[Json], str]] = {
        "duration": lambda phase: f"{phase['seconds']:.0f} s",
        "attempts per second": lambda phase: number(phase["attempts_per_s"]),
        "lateness of ordinary ticks: p50 / p99 / maximum": lambda phase: late_s(phase["late_s"], "p50", "p99", "max"),
        "node CPU, in cores": lambda phase: f"{of_nodes(phase['cpu_s']) / phase['seconds']:.2f}",
        "node CPU per attempt": lambda phase: f"{number(of_nodes(phase['cpu_us_per_attempt']))} µs",
        "stored executions at the end": lambda phase: number(phase["stored"]["last"]),
        "node memory": lambda phase: f"{number(phase['node_mib'])} MiB",
        "store on disk": lambda phase: f"{number(phase['state_mib'] / 1_024)} GiB",
        "the least of it in the page cache": lambda phase: f"{number(phase['cached_mib'] / 1_024)} GiB",
        "bytes written per attempt": lambda phase: number(of_nodes(phase["written_bytes_per_attempt"])),
    }
    rows = [(title, *map(figure, phases)) for title, figure in figures.items()]
    drained = f"drained in **{result['drain_s']:.0f} s**" if has_ended(result) else "**did not drain**"
    note = (
        f" The machine had {result['machine']['memory_gib']} GiB of memory. Retention kept executions for "
        f"{result['age_s'] // 60} minutes, which makes {result['level']:,}. The midnight's {result['due']:,} jobs "
        f"{drained}, and the stored executions {'returned' if result['is_level_again'] else 'did not return'} to their "
        f"level.{ticks_note(result)} After a restart, the node served within {result['restart_s']} s."
    )
    load = f"{result['jobs']:,} registered jobs, {result['rate']:,} due each second, on {nodes(result['nodes'])}"
    return table("day.json", [result], (load, *titles.values()), rows, note)


@block
def day_shares() -> str:
    """Has a row for each size and release, with the medians of its runs."""
    runs = sorted(read_lines("day_shares.jsonl"), key=(kind := itemgetter("jobs", "version")))
    figures: dict[str, Callable[[Json], float]] = {
        "Seconds to drain": itemgetter("drain_s"),
        "Attempts/s in the midnight": lambda run: run["phases"]["midnight"]["attempts_per_s"],
        "Bytes per attempt at the normal rate": lambda run: of_nodes(
            run["phases"]["normal"]["written_bytes_per_attempt"]
        ),
    }
    rows = []
    for (jobs, version), same in groupby(runs, kind):
        alike = [*same]
        share = f"{100 * jobs / _DESIGN_JOBS:g} %"
        rows.append((share, version, str(len(alike)), *(middle(alike, figure) for figure in figures.values())))
    return table("day_shares.jsonl", runs, ("Share of the design", "Release", "Runs", *figures), rows)


@block
def day_operations() -> str:
    result = read("day_operations.json")
    titles = {
        "backup": "take a backup",
        "verify": "verify all nodes",
        "restart": "restart a follower, until it has caught up",
        "replace-disk": "replace a follower's disk, until it has caught up",
        "replace-node": "add an empty node, and then remove a follower",
    }
    rows = [("no operation", "", late_s(result["phases"]["normal"]["late_s"], "p99", "max"))]
    for name, outcome in result["operations"].items():
        took = "failed" if "error" in outcome else f"{outcome['took_s']:.0f} s"
        rows.append((titles[name], took, late_s(result["phases"][name]["late_s"], "p99", "max")))
    load = f"{result['jobs']:,} jobs, {result['rate']:,} due each second, on {nodes(result['nodes'])}"
    return table("day_operations.json", [result], (load, "Takes", "Lateness: p99 / maximum"), rows, ticks_note(result))


@block
def sends() -> str:
    rate = itemgetter("per_s")
    figures: list[tuple[str, str, Callable[[Json], float]]] = [
        ("send-alone", "one sender in a loop, without workers: jobs/s", rate),
        ("send-alone", "the same: median send in ms", lambda run: run["send_ms"]["p50"]),
        ("send-light", "{rate} jobs a second, with workers: median send in ms", lambda run: run["send_ms"]["p50"]),
        ("send-light", "the same: p99 in ms", lambda run: run["send_ms"]["p99"]),
        ("send-light", "the same: the server's cores", lambda run: round(of_nodes(run["cores"]), 2)),
        ("send", "{senders} senders and {workers} workers: jobs/s", rate),
        ("send-protected", "the same with TLS and roles", rate),
        ("send-three-nodes", "the same on three nodes, without TLS", rate),
    ]
    rows = []
    for scenario, title, figure in figures:
        points = sent(scenario)
        own = points["raftsched"]
        cells = {system: middle(point["runs"], figure) + apart(point, own) for system, point in points.items()}
        rows.append((title.format(**own), str(len(own["runs"])), *(cells.get(system, "") for system in _SYSTEMS)))
    return table("sends.json", runs_of(read("sends.json")["points"]), ("Load", "Rounds", *_SYSTEMS), rows)


@block
def latency() -> str:
    result = read("latency.json")
    figures = {
        "creating a job at the leader": result["create_ms"]["at_leader"],
        "creating a job at a follower": result["create_ms"]["at_follower"],
        "from the due time to the handler's start": result["start_after_due_ms"],
    }
    rows = [(title, f"{number(one['p50'])} ms", f"{number(one['p99'])} ms") for title, one in figures.items()]
    return table("latency.json", [result], (f"On {nodes(result['nodes'])}", "p50", "p99"), rows)


@block
def fleet() -> str:
    points = sorted(
        read("fleet.json")["points"],
        key=lambda one: (one["slots"] != 16, _SYSTEMS.index(one["system"]), one["nodes"], one["protected"]),
    )
    rows = [
        (
            f"{point['workers']:,} × {point['slots']:,}",
            f"{point['system']}, {nodes(point['nodes'])}{', TLS and roles' if point['protected'] else ''}",
            str(len(point["runs"])),
            number(point["per_s"]) + ("" if point["system"] == "raftsched" else apart(point, points[0])),
            f"{100 * median(run['slots_busy'] for run in point['runs']):.0f} %",
        )
        for point in points
    ]
    head = ("Workers × slots", "System", "Rounds", "Executions/s", "Busy slots")
    return table("fleet.json", runs_of(points), head, rows)


@block
def mixed_fleets() -> str:
    results = [read("mixed_fleets.json"), read("quiet_outage.json")]
    systems = ("raftsched", "Celery", "asynq")
    rows = [(title, *(cells[one] for one in systems)) for run in results for title, cells in run["rows"].items()]
    note = f" The last two rows were [measured](../bench/results/quiet_outage.json) on {measured_on(results[1:])}."
    return table("mixed_fleets.json", results[:1], ("Situation", *systems), rows, note)


@block
def schedules() -> str:
    result = read("schedules.json")
    load, runs = result["load"], result["systems"]

    def late(run: Json, name: str) -> str:
        late_s = run["late_s"][name]
        return f"over {run['burst_limit_s']:.0f} s" if late_s is None else f"{number(late_s)} s"

    figures: dict[str, Callable[[Json], str]] = {
        "schedules registered": lambda run: f"{run['registered']:,}",
        "time to register them": lambda run: f"{number(run['register_s'])} s",
        "idle CPU, in cores": lambda run: f"{run['idle_cores']:.3f}",
        "handlers started by the end": lambda run: f"{run['started']:,}",
        "lateness: median": lambda run: late(run, "p50"),
        "lateness: p99": lambda run: late(run, "p99"),
        "lateness: maximum": lambda run: late(run, "max"),
    }
    rows = [(title, *map(figure, runs.values())) for title, figure in figures.items()]
    head = (f"{load['schedules']:,} schedules, {load['limit_s']} s in all", *runs)
    return table("schedules.json", runs.values(), head, rows)


@block
def celery() -> str:
    result, brokers, rows = read("celery.json"), ("raftsched", "redis"), []
    for case, title in {
        "work": "{processes} processes, tasks of {task_ms:g} ms: tasks/s",
        "drain": "{processes} processes, empty tasks: tasks/s",
        "one-sender": "one sender: sends/s",
    }.items():
        one, load = result[case], result[case]["load"]
        ratios = [run["raftsched"]["per_s"] / run["redis"]["per_s"] for run in one["rounds"]]
        rows.append(
            (
                title.format(processes=load["workers"] * load["concurrency"], **load),
                *(number(one[broker]["per_s"]) for broker in brokers),
                f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
            )
        )
    rows.append(("the same: median send in ms", *(number(one[broker]["latency_ms"]["p50"]) for broker in brokers), ""))
    reports = result["update-state"]
    rows.append(("median `update_state` in ms", *(number(reports[one]["latency_ms"]["p50"]) for one in brokers), ""))
    head = (f"Celery {result['packages']['celery']}", "raftsched", "Redis", f"Ratio in {len(ratios)} rounds")
    return table("celery.json", [result], head, rows)


@block
def flows() -> str:
    if not (RESULTS / "flows.json").exists():
        return "No result is stored. `python -m bench.flows --publish` measures the loads, and writes the table here.\n"
    result = read("flows.json")
    systems = result["systems"]
    titles = {
        "steps_s": "{steps:,} steps in sequence, in s",
        "flows_per_s": "{at_once:,} flows of ten steps at once: flows/s",
        "server_cpu_s": "the same: CPU time of the node or of PostgreSQL, in s",
        "all_cpu_s": "the same: CPU time of all processes, in s",
        "wake_ms": "a step and a wake after {wakes:,} steps, in ms",
        "entry_us": "the same: for each entry of the journal, in µs",
        "children_s": "{children:,} children, each awaited, in s",
        "first_rounds_ms": "a loop of {loop:,} rounds: a round in the first tenth, in ms",
        "last_rounds_ms": "the same in the last tenth",
        "first_rounds_cpu_ms": "CPU time of node and worker for a round in the first tenth, in ms",
        "last_rounds_cpu_ms": "the same in the last tenth",
    }

    def cell(medians: Json, name: str) -> str:
        if name not in medians:
            return ""
        # This figure is a difference of two times, which is noise around 0 for a system that repeats no journal.
        return f"{medians[name]:z.1f}" if name == "entry_us" else number(medians[name])

    rows = [
        (title.format(**result["sizes"]), *(cell(system["medians"], name) for system in systems.values()))
        for name, title in titles.items()
    ]
    head = [f"{'DBOS' if name == 'dbos' else 'raftsched'} {system['version']}" for name, system in systems.items()]
    runs = systems["raftsched"]["runs"]
    note = f" Each system had {len(runs)} turns, {sum('children_s' in run for run in runs)} of them with the children."
    return table("flows.json", [result], ("Load", *head), rows, note)


@block
def schedule_costs() -> str:
    result = read("schedule_costs.json")

    def cell(row: Json, name: str) -> str:
        own, other = row["cost"][name], row["its_cost"][name]
        return f"{number(own)} µs ({own / other:.2f}×)"

    rows = [(row["call"], row["beside"], cell(row, "elapsed_us"), cell(row, "node_cpu_us")) for row in result["rows"]]
    head = (
        f"With {result['count']:,} schedules on one node",
        "Compared with",
        "Elapsed time of each",
        "Node CPU of each",
    )
    return table("schedule_costs.json", [result], head, rows)


@block
def failover() -> str:
    result = read("failover.json")
    figures = {
        "until another node reports that it leads": result["new_leader_after_kill_ms"],
        "until a newly due execution starts": result["first_dispatch_after_kill_ms"],
    }
    rows = [(title, f"{number(one['p50'])} ms", f"{number(one['max'])} ms") for title, one in figures.items()]
    note = f" Of {result['targets']:,} executions, {result['lost']} were lost and {result['duplicates']} ran twice."
    return table("failover.json", [result], (f"{result['kills']} kills", "Median", "Worst"), rows, note)


@block
def normal_minute() -> str:
    result = read("normal_minute.json")
    (load,) = result["loads"]
    figures: dict[str, Callable[[Json], float]] = {
        "from the last due time to the last completion, in s": lambda run: run["last_late_s"],
        "node CPU per execution, in µs": lambda run: of_nodes(run["cpu_us_per_execution"]),
        "node memory, in MiB": lambda run: run["node_mib"],
        "bytes stored per job": lambda run: run["stored_bytes_per_job"],
        "bytes stored per execution": lambda run: run["stored_bytes_per_execution"],
        "bytes written per execution": lambda run: of_nodes(run["written_bytes_per_execution"]),
    }
    head = (f"{load['due'] // load['spread_s']:,} of {load['registered']:,} jobs due each second", "One node")
    rows = [(title, middle(load["runs"], figure)) for title, figure in figures.items()]
    return table("normal_minute.json", [result], head, rows)


@block
def registry() -> str:
    result = read("registry.json")
    rows = [
        (
            f"{size['jobs']:,}",
            number(size["bytes_per_job"]),
            f"{number(size['memory_mib']['own_mib'])} MiB",
            f"{size['cpu_us_per_execution']['find_and_fire']:.1f} µs",
            f"{size['restart_s']:.1f} s",
        )
        for size in result["sizes"]
    ]
    head = ("Jobs", "Bytes per job", "Node memory", "CPU to fire one", "Restart")
    note = f" Without the machine's drift, firing grows by a factor of {result['find_and_fire_growth']}."
    return table("registry.json", [result], head, rows, note)


@block
def filters() -> str:
    result = read("questions.json")
    rows = [(f"`{name}`", f"{number(row['cpu_us_per_job'])} µs") for name, row in result["filters"]["rows"].items()]
    return table("questions.json", [result], (f"`job list` among {result['jobs']:,} jobs", "Node CPU per job"), rows)


def waited(row: Json) -> str:
    return f"over {row['elapsed_s']:.0f} s" if row["stopped"] else f"{row['elapsed_s']:.1f} s"


@block
def slowest_commands() -> str:
    result = read("questions.json")
    unfiltered = {name: row for name, row in result["commands"].items() if row["unfiltered"]}
    slowest = sorted(unfiltered.items(), key=lambda one: -one[1]["elapsed_s"])[:5]
    rows = [(f"`{name}`", waited(row), f"{row['node_cpu_s']:.2f} s") for name, row in slowest]
    head = (f"The slowest of {len(unfiltered)} unfiltered commands", "Elapsed time", "Node CPU")
    return table("questions.json", [result], head, rows)


@block
def slowest_pages() -> str:
    result = read("questions.json")
    views = result["pages"]["rows"]
    slowest = sorted(views.items(), key=lambda one: -one[1]["large"]["elapsed_s"])[:5]
    rows = [
        (f"`#{name}`", waited(row["large"]), *(f"{100 * row[size]['open_cores']:.2f} %" for size in ("large", "small")))
        for name, row in slowest
    ]
    head = (f"The slowest of {len(views)} pages", "First screen", "Node CPU while open", "The same in a small cluster")
    return table("questions.json", [result], head, rows)


@block
def year() -> str:
    result = read("year.json")
    months, drift = result["months"], result["drift_percent"]
    rows = [
        (title, *(f"{number(months[at][field] / 2**20)} MiB" for at in (1, -1)), f"{drift[field]:+.1f} %")
        for title, field in {"store": "store_bytes", "memory": "memory_bytes"}.items()
    ]
    rows.append(("CPU time per execution", "", "", f"{drift['relative_cpu']:+.1f} %"))
    return table("year.json", [result], ("Cost", "Month 2", f"Month {len(months)}", "Largest drift"), rows)


@block
def size_budget() -> str:
    result = read("year_sends.json")
    days = result["days"]
    fullest = max(day["store_bytes"] for day in days) / result["budget_bytes"]
    rows = [(str(len(days)), f"{100 * fullest:.1f} % of the budget", f"{days[-1]['history_hours']:.0f} hours")]
    return table("year_sends.json", [result], ("Days", "Largest store", "History on the last day"), rows)


@block
def pythons() -> str:
    result = read("pythons.json")
    cells: dict[str, list[str]] = {}
    for row in result["rows"]:
        own = cells.setdefault(row["python"], [])
        for name in ("elapsed_us", "node_cpu_us"):
            low, usual, high = row["ratios"][name]
            is_first = len(cells) == 1
            own.append(f"{number(row['cost'][name])} µs" if is_first else f"{usual:.2f}× ({low:.2f}–{high:.2f})")
    head = ("Python", "A lone send: time", "Its node CPU", "A job in a burst: time", "Its node CPU")
    rows = [(python, *own) for python, own in cells.items()]
    return table("pythons.json", [result], head, rows, f" The first row is Debian's; {result['rounds']} rounds.")


@block
def long_commands() -> str:
    header, *cases = read_lines("longest_applies.jsonl")
    titles = {
        "create_with_a_schedule_each": "create, with a schedule each",
        "create_with_everything_each": "create, with a schedule, a queue, a concurrency key and 32 labels each",
        "replace_workflow": "replace a workflow with one root",
        "replace_workflow_of_roots": "replace a workflow that has only roots",
        "prune_triggered_workflow_of_roots": "prune that workflow, while a run waits for workers",
    }
    rows = [(titles[one["case"]], f"{number(one['ms'])} ms", f"{number(one['slice_ms'])} ms") for one in cases]
    head = (f"Command for {cases[0]['items']:,} jobs", "Whole", "Longest slice")
    return table("longest_applies.jsonl", [header], head, rows)


def rewritten(page: Path) -> str:
    return _GENERATED.sub(lambda found: f"{found[1]}\n{BLOCKS[found[2]]()}\n", page.read_text(encoding="utf-8"))


def rewrite_pages() -> None:
    for page in PAGES:
        page.write_text(rewritten(page), encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("out", nargs="?", type=Path, metavar="OUT", help="a directory with new results")
    if out := parser.parse_args().out:
        if not out.is_dir():
            parser.error(f"{out} is not a directory")
        for path in sorted(RESULTS.iterdir()):
            if (out / path.name).exists():
                shutil.copy(out / path.name, path)
            else:
                print(f"{out} has no {path.name}, so the earlier result stays")
    rewrite_pages()


if __name__ == "__main__":
    main()
