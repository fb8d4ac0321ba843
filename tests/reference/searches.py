"""Draws the filters `text`, `payload_contains` and `key`, and compares the lists that they give with the model."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import filterfalse
from typing import Any

from raftsched.client import Execution as ListedExecution
from tests.reference.jobs import ENDS, Execution, Job
from tests.reference.world import RuleBroken, Step, World

_OPTIONS = {"text": "--text", "payload_contains": "--payload-contains", "key": "--key"}


@dataclass(frozen=True)
class Search:
    world: World
    field: str
    value: str

    @property
    def options(self) -> str:
        """The options of a bulk action with this filter."""
        return f"{_OPTIONS[self.field]}={self.value}"

    def matches(self, item: Job | Execution) -> bool:
        job = item if isinstance(item, Job) else item.job
        if self.field == "key":
            return job.spec.key == self.value
        texts = [job.spec.payload if isinstance(item, Job) else self._payload_of(item)]
        if self.field == "text":
            real = self.world.seen.jobs[job.id]
            title = f"{real.workflow_name or f'workflow {real.workflow_id}'} / {job.step}" if job.step else ""
            texts += real.name or "", title, item.spec.handler, job.spec.key or ""
        return any(self.value.lower() in text.lower() for text in texts)

    def spared(self) -> set[Job | Execution]:
        """Returns the jobs and executions that do not match now."""
        jobs, executions = _stored(self.world)
        return {*filterfalse(self.matches, jobs), *filterfalse(self.matches, executions)}

    def _payload_of(self, one: Execution) -> str:
        """An update keeps the old payload only for unfinished executions, and the others then show none."""
        if one.has_own_payload or one.state not in ENDS or not one.is_before_change:
            return one.payload
        previews = {found.id: found.payload_preview for found in _executions(self.world, job=one.job.id)}
        if previews[one.id] not in (one.payload, ""):
            raise RuleBroken(9, f"execution {one.id} of {one.job} shows the payload {previews[one.id]}")
        return previews[one.id]


def drawn(world: World, step: Step, *, may_use_key: bool = True) -> Search | None:
    """Returns a filter that matches some job of the model; None if there is no job."""
    if not (jobs := world.model.present()):
        return None
    job = step.rng.choice(jobs)
    payload = step.rng.choice([job.spec.payload, *(one.payload for one in job.executions)])
    if job.spec.key and may_use_key and step.rng.random() < 0.5:
        return Search(world, "key", job.spec.key)
    if step.rng.random() < 0.4:
        return Search(world, "payload_contains", payload[-step.rng.randint(1, 4) :])
    texts = (payload[-2:], job.spec.handler[1:], job.spec.name, job.step, job.spec.key)
    return Search(world, "text", step.rng.choice([*filter(None, texts)]).upper())


def search(world: World, step: Step) -> None:
    """Lists jobs and executions by a filter."""
    if (wanted := drawn(world, step)) is None:
        return
    step.text = f"list with {wanted.options}"
    where: dict[str, Any] = {wanted.field: wanted.value, "namespace": "*"}
    jobs, executions = _stored(world)
    for found, items in ((world.client.list(page_size=3, **where), jobs), (_executions(world, **where), executions)):
        listed, right = [one.id for one in found], sorted(one.id for one in items if wanted.matches(one))[::-1]
        if listed != right:
            raise RuleBroken(2, f"the list has {listed}, not {right}")


def _stored(world: World) -> tuple[list[Job], list[Execution]]:
    jobs = world.model.present()
    return jobs, [one for job in jobs for one in job.executions if one.id in world.seen.executions]


def _executions(world: World, **where: Any) -> Iterator[ListedExecution]:
    return world.client.find_executions(payload_previews=True, **where)
