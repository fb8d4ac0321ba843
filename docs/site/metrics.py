"""Generates the list of metrics, by collecting them from a node that runs in this process."""

import asyncio
import tempfile
import time
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from prometheus_client.core import Metric

from raftsched.api.metrics import job_families
from raftsched.api.metrics.calls import CallMeters
from raftsched.api.metrics.families import PREFIX
from raftsched.api.metrics.scrape import Scrape
from raftsched.model.meters import Meter
from raftsched.testing.node import LocalNode
from raftsched.v1 import cluster_pb2

_PAGE = """# Metrics reference

Every node serves these metrics at `/metrics`, and the usual `process_` metrics too.
[Metrics](../operating/metrics.md) explains how to scrape and query them.

## Events

Each event is counted by one node, so add the nodes up with `sum`.

{events}

## Cluster state

All serving nodes report the same values, so use `max` or `min`. A node without a quorum omits these metrics.

{state}

## Node

Each node reports its own values.

{node}
"""


def page() -> str:
    with tempfile.TemporaryDirectory() as directory:
        return asyncio.run(_page(Path(directory)))


async def _page(directory: Path) -> str:
    node = LocalNode(directory, int(time.time() * 1000))
    try:
        core = node.core
        serving = Scrape(await core.vitals(), core.machine, core.store, CallMeters())
        isolated_view = replace(serving.vitals.view, health=cluster_pb2.NODE_HEALTH_NO_QUORUM)
        isolated = replace(serving, vitals=replace(serving.vitals, view=isolated_view))
        events = _rows(job_families.events(core.machine.job_metrics, node.now_ms, Meter.read))
        without_state = _rows(isolated.collect())
        return _PAGE.format(
            events=_table(events),
            state=_table(row for row in _rows(serving.collect()) if row not in without_state),
            node=_table(row for row in without_state if row not in events),
        )
    finally:
        node.core.close()


def _rows(families: Iterable[Metric]) -> list[str]:
    rows = []
    for family in families:
        if family.name.startswith(PREFIX):
            name = f"{family.name}_total" if family.type == "counter" else family.name
            # prometheus_client has no public way to get the labels of a family without samples.
            labels = ", ".join(f"`{label}`" for label in vars(family)["_labelnames"])
            rows.append(f"| `{name}`<br>{family.type}{labels and f' by {labels}'} | {family.documentation} |")
    return rows


def _table(rows: Iterable[str]) -> str:
    return "\n".join(["| Metric, type and labels | Meaning |", "|---|---|", *rows])
