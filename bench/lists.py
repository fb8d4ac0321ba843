"""Measures the first page of every List call on a large store, and the cost of maintaining the execution index.

    python -m bench.lists --jobs 10000000 --executions 100000000

Output fields:
* first_ms, median_ms: the latency of the first call, and the median of all five calls.
* longest_block_ms: the longest gap between two firings of a 1 ms timer on the node's event loop during the calls.
* items, continues: the number of items on the page, and whether there is a next page.
* with_index_us, without_index_us: the state machine's CPU time per execution, with and without the index that execution
  searches use.
"""

import argparse
import asyncio
import gc
import importlib
import json
import pkgutil
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message_factory import GetMessageClass
from grpc.aio import AioRpcError

from bench.support.large_history import History
from raftsched import v1
from raftsched.api.jobs.messages import timestamp
from raftsched.api.run import SWITCH_INTERVAL_S
from raftsched.internal.v1.command_pb2 import Command
from raftsched.model.limits import DAY_MS
from raftsched.store import id_columns
from tests.unit.api.support import Api, LocalCore, another_node

REPEATS = 5
PULSE_S = 0.001
HOT_BATCH = 1_000
HOT_ROUNDS = 100


def searches(now_ms: int) -> dict[str, dict[str, dict[str, Any]]]:
    """Returns the filtered requests to measure, by method and display name. Each method also gets a plain request."""
    night = {"since": timestamp(now_ms - DAY_MS // 2)}
    shared: dict[str, dict[str, Any]] = {
        "absent label": {"filter": {"labels": {"no": "such"}}},
        "absent name": {"filter": {"name_contains": "no such"}},
        "rare handler": {"filter": {"handler": "slow"}},
        "1,000 items": {"filter": {}, "page_size": 1_000},
    }
    return {
        "ListJobs": {
            **shared,
            "newest": {"order": "JOB_ORDER_NEWEST"},
            "next run": {"order": "JOB_ORDER_NEXT_RUN"},
            "histories": {"recent_runs": 20},
            "last run failed": {"filter": {"last_outcomes": ["RUN_OUTCOME_DEAD_LETTER"]}},
        },
        "ListExecutions": {
            **shared,
            "all jobs": {"filter": {}},
            "running": {"filter": {"states": ["EXECUTION_STATE_LEASED", "EXECUTION_STATE_RUNNING"]}},
            "failed last night": {"filter": {"states": ["EXECUTION_STATE_DEAD_LETTER"], **night}},
            "error class": {"filter": {"error_class": "KeyError"}},
            "a week ago": {"filter": {"until": timestamp(now_ms - 7 * DAY_MS)}},
        },
        "ListDeadLetters": {**shared, "newest": {"newest_first": True}},
        "ListFailureGroups": {"last night": {"filter": night}},
    }


def list_methods() -> Iterator[MethodDescriptor]:
    for module in pkgutil.iter_modules(v1.__path__):
        if module.name.endswith("_pb2"):
            for service in importlib.import_module(f"{v1.__name__}.{module.name}").DESCRIPTOR.services_by_name.values():
                yield from (method for method in service.methods if method.name.startswith("List"))


async def first_page(api: Api, method: MethodDescriptor, fields: dict[str, Any]) -> dict[str, Any]:
    """Requests a list's first page REPEATS times, and returns the measurements.

    The client runs on the node's event loop, so a late timer here shows how long the node blocked that loop.
    """
    request = GetMessageClass(method.input_type)(**fields).SerializeToString()
    call: Any = api.channel.unary_unary(f"/{method.containing_service.full_name}/{method.name}")
    loop = asyncio.get_running_loop()
    took_s, beats_s = [], [loop.time()]

    def beat() -> None:
        nonlocal timer
        beats_s.append(loop.time())
        timer = loop.call_later(PULSE_S, beat)

    timer = loop.call_later(PULSE_S, beat)
    try:
        for _ in range(REPEATS):
            began_s = loop.time()
            response = await call(request)
            took_s.append(loop.time() - began_s)
    except AioRpcError as error:
        return {"error": error.details()}
    finally:
        timer.cancel()
    block_s = max(later - earlier for earlier, later in pairwise([*beats_s, loop.time()]))
    page: Any = GetMessageClass(method.output_type).FromString(response)
    return {
        "first_ms": round(took_s[0] * 1000, 1),
        "median_ms": round(median(took_s) * 1000, 1),
        "longest_block_ms": round(block_s * 1000, 1),
        "items": sum(len(value) for field, value in page.ListFields() if field.is_repeated),
        "continues": bool(getattr(page, "next_page_token", "")),
    }


async def measure_lists(directory: Path) -> None:
    core = LocalCore(directory, map_size=None)
    core.now_ms = core.machine.now_ms
    async with another_node(core) as api:
        await api.channel.channel_ready()
        for method in list_methods():
            # TODO: the store has no workflow and no alert channel, so their lists print an error instead of a time.
            plain = {"job_id": 1} if "job_id" in method.input_type.fields_by_name else {}
            for name, fields in {"plain": plain, **searches(core.now_ms).get(method.name, {})}.items():
                print(json.dumps({"list": f"{method.name}, {name}", **await first_page(api, method, fields)}))
    core.machine.close()


def measure_index(directory: Path) -> None:
    """Prints the CPU time per execution with and without the execution index, by alternating between two stores."""
    stores = {"with_index_us": History(directory / "with"), "without_index_us": History(directory / "without")}
    vars(vars(stores["without_index_us"].context.executions)["_index"])["note"] = lambda *_: None
    spent_s: dict[str, list[float]] = {name: [] for name in stores}
    for _ in range(HOT_ROUNDS):
        for name, store in stores.items():
            store.add_due(HOT_BATCH, "noop")
            times = id_columns.pack_ids([store.now_ms + number // 100 for number in range(HOT_BATCH)])
            began_s = time.process_time()
            leased = store.lease(HOT_BATCH)
            store.now_ms += 10
            ids = id_columns.pack_ids(leased.executions)
            store.apply(
                Command(
                    ack={"blocks": [{"token": leased.token, "executions": ids, "started_ms": times, "ended_ms": times}]}
                )
            )
            store.machine.commit()
            spent_s[name].append(time.process_time() - began_s)
    for store in stores.values():
        store.close()
    print(json.dumps({name: round(median(times_s) / HOT_BATCH * 1e6, 3) for name, times_s in spent_s.items()}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=10_000_000)
    parser.add_argument("--executions", type=int, default=100_000_000, help="rounded down to a multiple of --jobs")
    parser.add_argument("--data", type=Path, help="keep the store in this directory, or use the store that is there")
    options = parser.parse_args()
    if not 1 <= options.jobs <= options.executions:
        parser.error("--jobs must be from 1 to --executions")
    # Use the same interpreter settings as a real node.
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.freeze()
    with tempfile.TemporaryDirectory() as temporary:
        directory = options.data or Path(temporary)
        if not (directory / "state").exists():
            began_s, history = time.monotonic(), History(directory / "state")
            history.fill(options.jobs, options.executions // options.jobs)
            history.close()
            size_mib = (directory / "state" / "data.mdb").stat().st_size >> 20
            print(json.dumps({"fill_s": round(time.monotonic() - began_s, 1), "store_mib": size_mib}), flush=True)
        measure_index(Path(temporary))
        asyncio.run(measure_lists(directory))


if __name__ == "__main__":
    main()
