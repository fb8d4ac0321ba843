"""The load of `bench.year --sends`: single sends against a scale model of the Helm chart's defaults.

The rate and every limit on size are divided by the same number, and all times stay. So each part of the state fills
when it would at full size, and takes the same share of the budget.
"""

import asyncio
import logging
import random
import sys
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any
from unittest.mock import patch

from bench.support.company import START_MS
from raftsched.client import Client
from raftsched.client.transport import stand_in
from raftsched.dispatch import eviction_loop
from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS, HOUR_MS
from raftsched.model.retention import DEFAULT_AUDIT_RECORDS, INITIAL_BUDGET_PERCENT, RetentionSettings, SizeBudget
from raftsched.state.memory import feed
from raftsched.state.results import Rejected
from raftsched.store import id_columns
from raftsched.store.environment import TABLE_NAMES
from raftsched.store.records import tombstones
from raftsched.store.sizes import table_bytes
from raftsched.testing.channel import LocalChannel
from raftsched.testing.node import ADDRESS, LocalNode

# The chart's volumes have 10 GiB.
BUDGET_BYTES = SizeBudget(percent=INITIAL_BUDGET_PERCENT).bytes_on(10 << 30)
STEP_MS = HOUR_MS
HANDLERS, SENDERS = 10, 24
# Tombstones are the last part of the state to reach their age limit.
FILLING_DAYS = tombstones.KEPT_MS // DAY_MS
# After each step's sends, the clock runs for up to this long, so that the leader can warn, survey and evict.
# It moves in short steps, because the leader's loop takes one slice of a survey in each, and a survey has dozens.
_SETTLE_MS, _SETTLE_STEP_MS = 100_000, 200
_TIMEOUT_S = 600.0


async def run(directory: Path, *, per_s: int, days: int, scale: int) -> list[dict[str, Any]]:
    """Returns the measurements at the end of each day."""
    budget_bytes = BUDGET_BYTES // scale
    retention = RetentionSettings(max_size=SizeBudget(budget_bytes), audit_records=DEFAULT_AUDIT_RECORDS // scale)
    rng, measured, sent = random.Random(0), [], 0
    async with AsyncExitStack() as stack:
        for module, name in (
            (feed, "KEEP_BYTES"),
            (eviction_loop, "LEAST_TOMBSTONE_BYTES"),
            (eviction_loop, "TOMBSTONE_PAGES"),
        ):
            stack.enter_context(patch.object(module, name, max(1, getattr(module, name) // scale)))
        node = LocalNode(directory, START_MS, retention)
        stack.callback(node.core.close)
        node.core.skips_deferred_work = True
        # The node would log each jump of its clock.
        logging.disable(logging.WARNING)
        stack.callback(logging.disable, logging.NOTSET)
        stack.enter_context(stand_in.serving(stand_in.StandIn(lambda: LocalChannel(node), _TIMEOUT_S, "")))
        client = await stack.enter_async_context(Client([ADDRESS], timeout_s=_TIMEOUT_S))
        for elapsed_ms in range(STEP_MS, days * DAY_MS + 1, STEP_MS):
            node.move_to(START_MS + elapsed_ms)
            while count := min(SENDERS, per_s * elapsed_ms // 1000 // scale - sent):
                await asyncio.gather(*[_send(client, rng) for _ in range(count)])
                sent += count
            await _run_ready(node)
            for _ in range(_SETTLE_MS // _SETTLE_STEP_MS):
                if node.core.machine.view().used_bytes <= budget_bytes:
                    break
                node.move_to(node.now_ms + _SETTLE_STEP_MS)
            if elapsed_ms % DAY_MS == 0:
                measured.append({"day": elapsed_ms // DAY_MS, "sends": sent, **_sizes(node, per_s / scale)})
                print({name: one for name, one in measured[-1].items() if name != "table_bytes"}, file=sys.stderr)
    return measured


async def _send(client: Client, rng: random.Random) -> None:
    await client.create(f"task.{rng.randrange(HANDLERS)}", payload=rng.randbytes(rng.randint(50, 350)))


async def _run_ready(node: LocalNode) -> None:
    async def submit(**command: Any) -> Any:
        if isinstance(result := await node.core.submit(command_pb2.Command(**command)), Rejected):
            raise result.error
        return result

    machine = node.core.machine
    if not machine.sessions:
        await submit(open_session=command_pb2.OpenSession(worker="worker", queues=["default"], ttl_ms=DAY_MS))
    while machine.total_ready:
        lease = command_pb2.Lease(session=max(machine.sessions), queues=["default"], limit=500)
        leased, ack = await submit(lease=lease), command_pb2.Ack()
        ids, times = map(id_columns.pack_ids, (leased.executions, [node.now_ms] * len(leased.executions)))
        results = [b'{"id": %d}' % number for number in leased.executions]
        ack.blocks.add(token=leased.token, executions=ids, started_ms=times, ended_ms=times, results=results)
        await submit(ack=ack)


def _sizes(node: LocalNode, per_s: float) -> dict[str, Any]:
    node.core.machine.commit()
    with node.core.store.read() as view:
        sizes = {name: table_bytes(view, getattr(view.tables, name)) for name in TABLE_NAMES}
        return {
            "store_bytes": view.used_bytes,
            "history_hours": round(node.core.machine.count_jobs() / per_s / 3600, 2),
            "request_ids": view.entries(view.tables.idempotency) // 2,
            "table_bytes": {name: size for name, size in sizes.items() if size},
        }
