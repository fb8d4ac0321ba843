"""Measures what named schedules cost on one node, beside plain jobs.

    python -m bench.schedule_costs [--count N] [--out FILE]

* An import of --count schedules, and the same again, beside `create_many` of the same jobs on a node of its own.
* Single calls beside sends, and an edit beside the update of a plain job, on the node with those schedules and 10,000
  dead letters. They take turns in --rounds rounds. Through the outbox, each has a transaction of its own in SQLite, and
  a relay sends it at once.
* The same with a backlog, which the relay sends together. These rows have no limit: a node creates jobs by columns,
  but edits and removes schedules one by one.
* The list of one user's two schedules, among --count and in turns among 1,000 on another node.

Each row has the elapsed time and the node's CPU time for one item, and the same for the row that it is compared with.
The exit code is 1 if a ratio of either time exceeds its `limit`.
"""

import argparse
import asyncio
import json
import logging
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any

import sqlalchemy as sql

from bench.support.machine import OUT, describe_run
from bench.support.meter import Meter, medians, one_node
from raftsched.client import JobSpec, LimitScope, PermanentError, SyncClient, Worker
from raftsched.outbox.sqlalchemy import Outbox

ZONES = ("Europe/Berlin", "America/New_York", "Asia/Tokyo", "UTC")
CALLS, TURN_JOBS = 200, 100_000
app = Worker(send_timeout=60)


@app.task(name="remind")
def remind(user: int) -> None: ...


def timing(number: int) -> dict[str, Any]:
    """One of 1,152 weekly schedules, none of which is due within two days."""
    minute, weekday = number * 5 % 1_440, (time.gmtime().tm_wday + 5) % 7
    return {"cron": f"{minute % 60} {minute // 60} * * {weekday}", "time_zone": ZONES[number // 288 % 4]}


def name_of(number: int) -> str:
    return f"{number // 2}/{number % 2}"


def plain_job(number: int) -> JobSpec:
    """A job like the named schedule, with arguments that are validated and encoded as the task does it."""
    name, payload = f"plain@{name_of(number)}", remind._body.codec.encode_arguments((number,), {})
    return JobSpec("remind", name=name, payload=payload, content_type="application/json", **timing(number))


def create_plain(meter: Meter, numbers: range) -> dict[str, float]:
    with SyncClient(meter.addresses) as client:
        return meter.of(len(numbers), lambda: client.create_many(map(plain_job, numbers)))


def save_all(meter: Meter, numbers: range) -> dict[str, float]:
    changes = (remind.recurring(name_of(at), **timing(at)).prepare(at) for at in numbers)
    return meter.of(len(numbers), lambda: app.schedule_many(changes))


def import_in_turns(plain: Meter, named: Meter, count: int) -> list[dict[str, float]]:
    """Returns the costs of `create_many` and of the import. They alternate, because a machine's speed drifts."""
    parts = [range(first, min(first + TURN_JOBS, count)) for first in range(0, count, TURN_JOBS)]
    turns = [(create_plain(plain, part), save_all(named, part)) for part in parts]
    return [
        {key: round(fmean([one[key] for one in costs], [*map(len, parts)]), 1) for key in costs[0]}
        for costs in zip(*turns, strict=True)
    ]


def list_in_turns(small: Meter, large: Meter, count: int, rounds: int) -> list[dict[str, float]]:
    """Returns the costs of a user's list among 1,000 schedules, which it saves first, and among `count`."""

    def list_users(meter: Meter, schedules: int, first: int) -> dict[str, float]:
        app.addresses = meter.addresses
        users = [at * schedules // (2 * rounds * CALLS) for at in range(first, rounds * CALLS, rounds)]
        # This call connects.
        next(remind.schedules("0/"))
        return meter.of_each(lambda user: [*remind.schedules(f"{user}/")], users)

    app.addresses = small.addresses
    save_all(small, range(1_000))
    turns = [(list_users(small, 1_000, first), list_users(large, count, first)) for first in range(rounds)]
    return [*map(medians, zip(*turns, strict=True))]


async def add_dead_letters(count: int) -> None:
    worker, left = Worker(app.addresses, concurrency=100), count

    @worker.handler("fails")
    async def fails(_: object) -> None:
        nonlocal left
        if not (left := left - 1):
            worker.stop()
        raise PermanentError

    with SyncClient(app.addresses) as client:
        await asyncio.to_thread(client.put_limit, LimitScope.HANDLER, "fails", ignore_streaks=True)
        await asyncio.to_thread(client.create_many, [JobSpec("fails")] * count)
    logging.disable(logging.ERROR)
    await worker.serve()
    logging.disable(logging.NOTSET)


def single_calls(meter: Meter, rounds: int, database: Path) -> dict[str, dict[str, float]]:
    metadata, engine = sql.MetaData(), sql.create_engine(f"sqlite:///{database}")
    outbox, later = Outbox(metadata), remind.using(delay=86_400)
    metadata.create_all(engine)
    relay, plain = outbox.relay(engine, app.client), app.client.create_many(map(plain_job, range(rounds * CALLS)))

    def committed(prepared: Any) -> None:
        with engine.begin() as connection:
            outbox.add(connection, prepared)

    def saved(at: int, shift: int = 0) -> Any:
        return remind.recurring(f"new-{at}/0", **timing(at + shift))

    direct: dict[str, Callable[[int], object]] = {
        "send": later.send,
        "schedule": lambda at: saved(at).schedule(at),
        "update": lambda at: app.client.update(plain[at], **timing(at + 1)),
        "edit": lambda at: saved(at, 1).schedule(at),
        "unschedule": lambda at: remind.unschedule(f"new-{at}/0"),
    }
    deferred: dict[str, Callable[[int], object]] = {
        "send": lambda at: committed(later.prepare(at)),
        "schedule": lambda at: committed(saved(at).prepare(at)),
        "unschedule": lambda at: committed(remind.prepare_unschedule(f"new-{at}/0")),
    }

    def relayed(call: Callable[[int], object], at: int) -> None:
        call(at)
        relay.hand_over()

    singly = direct | {f"outbox {name}": partial(relayed, call) for name, call in deferred.items()}
    found: dict[str, list[dict[str, float]]] = defaultdict(list)
    for first in range(0, rounds * CALLS, CALLS):
        numbers = range(first, first + CALLS)
        for name, call in singly.items():
            found[name].append(meter.of_each(call, numbers))
        for name, call in deferred.items():
            found[f"outbox backlog {name}"].append(meter.of_each(call, numbers, relay.hand_over))
    engine.dispose()
    return {name: medians(runs) for name, runs in found.items()}


def measure(directory: Path, count: int, rounds: int) -> list[dict[str, Any]]:
    with one_node(directory / "named") as meter:
        app.addresses = meter.addresses
        with one_node(directory / "plain") as other:
            plain, imported = import_in_turns(other, meter, count)
        again = save_all(meter, range(count))
        with one_node(directory / "few") as other:
            few, many = list_in_turns(other, meter, count, rounds)
        asyncio.run(add_dead_letters(min(10_000, count)))
        single = single_calls(meter, rounds, directory / "outbox.db")
    rows = [
        ("import", imported, "create_many", plain, 2),
        ("import, unchanged", again, "create_many", plain, 2),
        *((name, single[name], "send", single["send"], 1.5) for name in ("schedule", "unschedule")),
        ("edit", single["edit"], "update", single["update"], 1),
        *(
            (f"{way} {name}", single[f"{way} {name}"], f"{way} send", single[f"{way} send"], limit)
            for way, limit in (("outbox", 1.5), ("outbox backlog", None))
            for name in ("schedule", "unschedule")
        ),
        ("list", many, "list among 1,000", few, 2),
    ]
    return [dict(zip(("call", "cost", "beside", "its_cost", "limit"), row, strict=True)) for row in rows]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--count", type=int, default=1_000_000, help="the number of schedules (1000000)")
    parser.add_argument("--rounds", type=int, default=5, help="(5)")
    parser.add_argument(
        "--out", type=Path, default=OUT / "schedule_costs.json", help="(build/bench/schedule_costs.json)"
    )
    arguments, header = parser.parse_args(), describe_run()
    with tempfile.TemporaryDirectory(prefix="raftsched-schedules-") as directory:
        rows = measure(Path(directory), arguments.count, arguments.rounds)
    print(*map(json.dumps, rows), sep="\n")
    result = {"benchmark": "schedule_costs", **header, "count": arguments.count, "rows": rows}
    arguments.out.parent.mkdir(parents=True, exist_ok=True)
    arguments.out.write_text(json.dumps(result, indent=2) + "\n")
    limited = [row for row in rows if row["limit"]]
    return any(used > row["limit"] * row["its_cost"][name] for row in limited for name, used in row["cost"].items())


if __name__ == "__main__":
    sys.exit(main())
