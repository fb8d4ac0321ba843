"""Generates the jobs of the mixed workload.

A trait is a named group of job settings, such as "tenants" or "failures". A mix is the set of traits that one run uses.
bench/README.md describes each trait.
"""

import argparse
import random
from collections.abc import Container, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from raftsched.client import CatchUpPolicy, JobSpec, Node, OverlapPolicy, Retention, RetryPolicy

QUEUES = ("default", "mail", "reports")
HANDLERS = 20
TENANTS = 1_000
FAILING_SHARE = 0.02
# The jobs that are not due have their first tick this many minutes after the due time.
LATER_MINUTES = range(25, 35)
DEFAULT_TRAITS = ("cron", "names", "tenants", "handlers", "payloads", "failures", "timeout")
EXTRA_TRAITS = (
    "keys",
    "limits",
    "labels",
    "schedules",
    "policies",
    "deadlines",
    "retention",
    "workflows",
    "default-limit",
)
# The concurrency limit and weight of the 30 largest tenants, for the trait "limits".
TENANT_LIMITS = {f"t{number}": (2_000, 1 + number % 3) for number in range(1, 31)}
# The limit that each tenant gets with the trait "default-limit". It is meant to cost its bookkeeping, and not to leave
# workers idle: the largest tenant has a tenth of the jobs.
DEFAULT_CONCURRENCY, DEFAULT_RATE_PER_S = 2_000, 10_000
WORKFLOW_NODES = 4
ZONES = ("UTC", "Europe/Berlin", "America/New_York", "Asia/Tokyo", "America/Sao_Paulo")

_RETRY = RetryPolicy(max_attempts=5, initial_backoff=timedelta(milliseconds=100), jitter=0.5)
_WORKFLOW_SHARE = 0.1
# The fraction of jobs that the traits "policies" and "deadlines" affect.
_RARE_SHARE = 0.1


@dataclass(frozen=True, slots=True)
class Load:
    """A workload of `registered` jobs, of which `due` randomly chosen ones come due within `spread_s` seconds."""

    due: int
    registered: int
    traits: frozenset[str] = frozenset(DEFAULT_TRAITS)
    spread_s: int = 1
    seed: int = 1

    @property
    def workflow_count(self) -> int:
        return int(self.due * _WORKFLOW_SHARE) // WORKFLOW_NODES if "workflows" in self.traits else 0

    @property
    def create_effort(self) -> float:
        """The estimated cost of creating this load, in units of one job with the default traits."""
        each = 1 + 1.4 * ("keys" in self.traits) + 1.8 * ("schedules" in self.traits)
        return (self.registered + 20 * self.workflow_count) * each

    def jobs(self, due_time: datetime) -> Iterator[JobSpec]:
        """Yields all jobs that are not in workflows. Those not chosen to be due first run about half an hour later."""
        rng, in_workflows = random.Random(self.seed), self.workflow_count * WORKFLOW_NODES
        count = self.registered - in_workflows
        chosen = set(rng.sample(range(count), self.due - in_workflows))
        for number in range(count):
            minutes = 0 if number in chosen else rng.choice(LATER_MINUTES)
            first = due_time + timedelta(minutes=minutes, seconds=number % self.spread_s)
            yield JobSpec(**self._schedule(rng, number, first), **self._settings(rng, number))

    def workflows(self, due_time: datetime) -> Iterator[list[Node]]:
        """Yields the steps of each workflow: one root, and three steps that depend on the root."""
        rng = random.Random(self.seed)
        for first in range(self.registered, self.registered + self.workflow_count * WORKFLOW_NODES, WORKFLOW_NODES):
            root, *others = (self._settings(rng, first + at) for at in range(WORKFLOW_NODES))
            yield [
                Node("root", JobSpec(run_at=due_time, **root)),
                *(Node(f"step-{at}", JobSpec(**other), depends_on=["root"]) for at, other in enumerate(others)),
            ]

    def _schedule(self, rng: random.Random, number: int, first: datetime) -> dict[str, Any]:
        schedule: dict[str, Any]
        if "schedules" in self.traits:
            schedule = {"every": timedelta(hours=24, seconds=number), "start": first}
        elif "cron" in self.traits:
            schedule = hourly(first, rng.choice(ZONES))
        else:
            return {"run_at": first}
        if "policies" in self.traits and rng.random() < _RARE_SHARE:
            schedule["overlap"] = rng.choice([OverlapPolicy.ALLOW, OverlapPolicy.QUEUE, OverlapPolicy.REPLACE])
            schedule["catch_up"] = rng.choice([CatchUpPolicy.LATEST, CatchUpPolicy.ALL])
            schedule["pause_after_failures"] = 3
        if "deadlines" in self.traits and rng.random() < _RARE_SHARE:
            schedule["start_deadline"] = timedelta(minutes=20)
        if "retention" in self.traits:
            schedule["retention"] = Retention(max_executions=100)
        return schedule

    def _settings(self, rng: random.Random, number: int) -> dict[str, Any]:
        traits = self.traits
        handler = rng.randrange(HANDLERS) if "handlers" in traits else 0
        tenant = int(TENANTS ** rng.random()) if "tenants" in traits else 0
        return settings_of(number, handler, tenant, "failures" in traits and rng.random() < FAILING_SHARE, traits)


def settings_of(
    number: int, handler: int, tenant: int, fails: bool, traits: Container[str] = DEFAULT_TRAITS
) -> dict[str, Any]:
    """Returns the arguments of a job's JobSpec, except its schedule."""
    settings: dict[str, Any] = {"handler": f"h{handler}", "queue": QUEUES[handler % 3], "priority": handler // 7}
    if "names" in traits:
        settings |= {"name": f"customer-{number}", "labels": {"team": f"team-{handler % 4}"}}
    if "labels" in traits:
        settings["labels"] = {**settings.get("labels", {}), "customer": str(number)}
    if "tenants" in traits:
        settings["tenant"] = f"t{tenant}"
    if fails or "payloads" in traits:
        settings["payload"] = {"customer": number, "fails": fails}
    if "failures" in traits:
        settings["retry"] = _RETRY
    if "timeout" in traits:
        settings["run_timeout"] = timedelta(minutes=5)
    if "keys" in traits:
        settings |= {"concurrency_key": f"customer-{number // 2}", "concurrency_limit": 1}
    return settings


def hourly(first: datetime, zone: str) -> dict[str, Any]:
    """Returns the schedule of the trait "cron", as arguments of a JobSpec."""
    return {"cron": f"{first.second} {first.minute} * * * *", "time_zone": zone}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--due", type=int, default=100_000, help="executions that come due (100,000)")
    parser.add_argument("--registered", type=int, help="total number of jobs (four times --due)")
    parser.add_argument("--without", nargs="+", default=[], choices=DEFAULT_TRAITS, help="default traits to omit")
    parser.add_argument("--also", nargs="+", default=[], choices=EXTRA_TRAITS, help="traits to add")
    parser.add_argument("--each", action="store_true", help="first run each trait of --also separately")
    parser.add_argument("--spread-s", type=int, default=1, help="the jobs come due over this many seconds (1)")
    parser.add_argument("--mixes", type=int, default=0, help="run this many random sets of traits")
    parser.add_argument("--seed", type=int, default=1)


def loads_of(arguments: argparse.Namespace) -> list[Load]:
    rng = random.Random(arguments.seed)
    mixes = [{trait for trait in DEFAULT_TRAITS + EXTRA_TRAITS if rng.random() < 0.5} for _ in range(arguments.mixes)]
    registered = arguments.registered or 4 * arguments.due
    further = [[trait] for trait in arguments.also if arguments.each] + [arguments.also]
    return [
        Load(arguments.due, registered, frozenset(traits), arguments.spread_s, arguments.seed)
        for traits in mixes or [{*DEFAULT_TRAITS, *also} - {*arguments.without} for also in further]
    ]
