"""Generates random jobs, workflows and edits of an application's file of resources."""

import random
from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any

from raftsched.client import (
    Calendar,
    CatchUpPolicy,
    DependencyRule,
    JobSpec,
    Node,
    OverlapPolicy,
    Retention,
    RetryPolicy,
    WorkflowSpec,
)
from tests.reference.deployments import Resource
from tests.reference.jobs import MINUTE_MS, has_schedule, moment
from tests.unit.api.support import START_MS

# Every payload contains this word, and no audit record may contain it.
SECRET = "password"
HANDLERS = ("mail", "report")
LABELS = ("test", "prod")
# A job depends only on names earlier in this tuple. The order is deliberately not alphabetical.
JOB_NAMES = ("b", "e", "a", "d", "c")
WORKFLOW_NAMES = ("etl", "sync")
# A job name that moves between the steps of all workflows. With only one, two workflows never have to swap names.
_MOVING_NAME = "load"
_JOB_KEYS = ("post", "post", "user")
CALENDAR = "closed"
TENANT, TENANT_LIMIT = "acme", 2
_RULES = [rule for rule in DependencyRule if rule != DependencyRule.UNSPECIFIED]
_OVERLAPS = [policy for policy in OverlapPolicy if policy != OverlapPolicy.UNSPECIFIED]
_CATCH_UPS = [policy for policy in CatchUpPolicy if policy != CatchUpPolicy.UNSPECIFIED]
_EACH_MINUTE = {"every": timedelta(minutes=1), "start": moment(START_MS)}
_EACH_OPEN_MINUTE = {"cron": "* * * * *", "calendars": (CALENDAR,)}


class Specs:
    """Generates random specs that use only the settings which `features` enables."""

    def __init__(self, rng: random.Random, features: frozenset[str]) -> None:
        self._rng, self._features = rng, features

    def payload(self) -> str:
        return f"{SECRET}-{self._rng.randrange(10_000)}"

    def recurs(self) -> bool:
        return self._rng.choice([kind == "schedules" for kind in ("schedules", "one-offs") if kind in self._features])

    def root(self, *, recurs: bool, name: str | None = None) -> JobSpec:
        rng = self._rng
        if not recurs:
            return self._job(
                name=name, delay=timedelta(seconds=rng.choice((0, 0, 50))), start_deadline=self._deadline()
            )
        return self._job(
            name=name,
            **(_EACH_OPEN_MINUTE if "calendars" in self._features else _EACH_MINUTE),
            **self._overlap(rng.choice(_OVERLAPS)),
            catch_up=rng.choice(_CATCH_UPS),
            start_deadline=self._deadline(),
            max_runs=rng.randint(1, 3) if name and self._draws("max_runs") else 0,
        )

    def child(self) -> JobSpec:
        spec = self.root(recurs=False)
        return self._rng.choice((spec, replace(spec, labels={})))

    def keyed(self) -> JobSpec:
        rng, spec = self._rng, self.root(recurs=False)
        bounded = {"if_waiting": "replace", "max_delay": spec.delay + timedelta(seconds=rng.choice((1, 45)))}
        if_waiting = rng.choice(({}, {}, bounded | {"start_deadline": None}, {"if_waiting": "keep"}))
        if_running = rng.choice(({}, {}, *({"if_running": choice} for choice in ("queue", "skip", "replace"))))
        return replace(spec, key=rng.choice(_JOB_KEYS), **if_waiting, **if_running)

    def downstream(
        self, upstreams: list[Any], *, recurs: bool, name: str | None = None, is_upstream: bool = False
    ) -> JobSpec:
        policy = (
            self._rng.choice(_OVERLAPS) if recurs and self._draws("overlapping downstreams") else OverlapPolicy.ALLOW
        )
        overlap = self._overlap(policy) if recurs else {}
        rules = [rule for rule in _RULES if rule != DependencyRule.ANY_FAILED or not is_upstream]
        return self._job(name=name, depends_on=upstreams, rule=self._rng.choice(rules), **overlap)

    def nodes(self, *, recurs: bool) -> list[Node]:
        rng = self._rng
        nodes = [Node(f"root{number}", self.root(recurs=recurs)) for number in range(rng.randint(1, 2))]
        for number in range(rng.randint(1, 3)):
            spec = self.downstream([], recurs=recurs)
            upstreams = self._some([node.name for node in nodes if node.rule != DependencyRule.ANY_FAILED])
            job = replace(spec, rule=DependencyRule.UNSPECIFIED)
            nodes.append(Node(f"step{number}", job, depends_on=upstreams, rule=spec.rule))
        return rng.sample(nodes, len(nodes))

    def edit(self, file: dict[str, Resource], kinds: Mapping[str, bool]) -> Resource | None:
        """Makes one random change to a file. Returns the changed resource, or None if the change removes it.

        `kinds` maps the name of each job that is still to run to whether it recurs. Such a job keeps its kind.
        """
        rng = self._rng
        groups = [
            names for kind, names in (("jobs", JOB_NAMES), ("workflows", WORKFLOW_NAMES)) if kind in self._features
        ]
        name = rng.choice(rng.choice(groups))
        old, change = file.get(name), rng.choice(("settings", "edges", "edges", "remove"))
        if old is not None and change == "remove":
            _remove(file, name)
            return None
        if isinstance(old, JobSpec) and change == "settings":
            overlap = self._overlap(rng.choice(_OVERLAPS)) if has_schedule(old) else {}
            deadline = None if old.depends_on else self._deadline()
            file[name] = replace(old, payload=self.payload(), start_deadline=deadline, **overlap)
        elif isinstance(old, WorkflowSpec) and change == "settings":
            nodes = [replace(node, job=replace(node.job, payload=self.payload())) for node in old.nodes]
            file[name] = WorkflowSpec(name, nodes)
        elif name in WORKFLOW_NAMES:
            nodes = self.nodes(recurs=any(has_schedule(node.job) for node in old.nodes) if old else self.recurs())
            roots = {node.name: node for node in old.nodes if not node.depends_on} if old else {}
            file[name] = WorkflowSpec(name, [roots.get(node.name, node) for node in nodes])
            if "named steps" in self._features:
                self._name_steps(file, name)
        else:
            file[name] = self._listed_job(file, name, kinds.get(name, self.recurs()))
        return file[name]

    def _name_steps(self, file: dict[str, Resource], name: str) -> None:
        """Gives job names to some steps of a workflow. It may take _MOVING_NAME from another workflow of the file."""
        names = [f"{name}-{node.name}" if self._draws("named steps") else None for node in file[name].nodes]
        if self._rng.random() < 0.7:
            names[self._rng.randrange(len(names))] = _MOVING_NAME
            for other in file.keys() & WORKFLOW_NAMES:
                kept = [None if node.job.name == _MOVING_NAME else node.job.name for node in file[other].nodes]
                file[other] = _with_job_names(file[other], kept)
        file[name] = _with_job_names(file[name], names)

    def _listed_job(self, file: dict[str, Resource], name: str, recurs: bool) -> JobSpec:
        """Returns a new spec for the name. A name stays one-off or recurring for as long as the file contains it."""
        old = file.get(name)
        recurs = _recurs(file, name) if old else recurs
        earlier = [one for one in JOB_NAMES[: JOB_NAMES.index(name)] if one in file and _recurs(file, one) == recurs]
        earlier = [one for one in earlier if file[one].rule != DependencyRule.ANY_FAILED]
        if earlier and self._rng.random() < 0.8:
            is_upstream = any(name in file[one].depends_on for one in JOB_NAMES if one in file)
            return self.downstream(self._some(earlier), recurs=recurs, name=name, is_upstream=is_upstream)
        return old if old and not old.depends_on else self.root(recurs=recurs, name=name)

    def _job(self, **settings: Any) -> JobSpec:
        rng = self._rng
        return JobSpec(
            rng.choice(HANDLERS),
            payload=self.payload(),
            labels={"env": rng.choice(LABELS)},
            retry=RetryPolicy(max_attempts=rng.randint(1, 2), initial_backoff=timedelta(seconds=20)),
            retention=Retention(max_age=timedelta(seconds=1)) if self._draws("retention") else None,
            **({"tenant": TENANT} if self._draws("limits") else {}),
            **({"concurrency_key": "printer"} if self._draws("limits") else {}),
            at_most_once=self._draws("at most once"),
            fifo=self._draws("fifo"),
            **settings,
        )

    def _deadline(self) -> timedelta | None:
        return timedelta(seconds=self._rng.choice((30, 90))) if self._draws("start deadlines") else None

    def _overlap(self, policy: OverlapPolicy) -> dict[str, Any]:
        return {"overlap": policy, "overlap_limit": 3 if policy == OverlapPolicy.QUEUE else 0}

    def _draws(self, feature: str) -> bool:
        return feature in self._features and self._rng.random() < 0.5

    def _some(self, names: list[str]) -> list[str]:
        """Returns a few of the names, preferring the last one so that dependency chains grow long."""
        return sorted({self._rng.choice([*names, names[-1]]) for _ in range(self._rng.randint(1, 3))})


def calendar_of(closed: set[int]) -> Calendar:
    return Calendar(CALENDAR, windows=[(moment(time_ms), moment(time_ms + MINUTE_MS)) for time_ms in sorted(closed)])


def _with_job_names(workflow: WorkflowSpec, names: list[str | None]) -> WorkflowSpec:
    pairs = zip(workflow.nodes, names, strict=True)
    return WorkflowSpec(workflow.name, [replace(node, job=replace(node.job, name=name)) for node, name in pairs])


def _recurs(file: dict[str, Resource], name: str) -> bool:
    return has_schedule(file[name]) or any(_recurs(file, upstream) for upstream in file[name].depends_on)


def _remove(file: dict[str, Resource], name: str) -> None:
    """Removes a resource and its downstreams."""
    file.pop(name, None)
    for downstream in [one.name for one in file.values() if name in getattr(one, "depends_on", ())]:
        _remove(file, downstream)


def describe(resource: Resource | Node) -> str:
    """Describes the relevant settings of a resource, for the list of steps in a failure report."""
    if isinstance(resource, WorkflowSpec):
        adopted = f" adopting {resource.adopt_id}" if resource.adopt_id else ""
        return f"{resource.name}{adopted}[{'; '.join(map(describe, resource.nodes))}]"
    spec = resource.job if isinstance(resource, Node) else resource
    if resource.depends_on:
        parts = [f"{resource.rule.lower()} of {','.join(map(str, resource.depends_on))}"]
    else:
        parts = [
            f"every minute, catch-up {spec.catch_up.lower()}" if has_schedule(spec) else f"in {spec.delay.seconds} s"
        ]
    is_default = spec.overlap == "UNSPECIFIED" or (resource.depends_on and spec.overlap == "ALLOW")
    optional = {
        f"overlap {spec.overlap.lower()}": not is_default,
        f"deadline {spec.start_deadline}": spec.start_deadline,
        f"named {spec.name}": spec.name not in (None, resource.name),
        f"max_runs {spec.max_runs}": spec.max_runs,
        f"key {spec.handler}/{spec.key}": spec.key,
        "keep": spec.if_waiting == "keep",
        f"if running {spec.if_running}": spec.if_running in ("skip", "replace"),
        f"max_delay {spec.max_delay}": spec.max_delay,
        "tenant": spec.tenant,
        "concurrency key": spec.concurrency_key,
        "fifo": spec.fifo,
        "kept 1 s": spec.retention,
    }
    return f"{resource.name or 'job'}({', '.join(parts + [text for text, is_set in optional.items() if is_set])})"


def is_key_taken(spec: JobSpec, running: list[JobSpec]) -> bool:
    return bool(spec.concurrency_key) and any(
        one.concurrency_key and one.namespace == spec.namespace for one in running
    )


def is_tenant_full(spec: JobSpec, running: list[JobSpec]) -> bool:
    return bool(spec.tenant) and sum(bool(one.tenant) for one in running) >= TENANT_LIMIT
