"""Extends the reference model with names, workflows and `apply`. It is written from the manual, not from the source."""

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

from raftsched.client import Ensured, JobSpec, Node, WorkflowSpec
from tests.reference.jobs import ENDS, ONCE, Job, has_schedule
from tests.reference.model import Model, Notification

Resource = JobSpec | WorkflowSpec
Named = TypeVar("Named", Resource, Node)
# A namespace and a name. Jobs and workflows never share a name here.
Key = tuple[str, str]


def in_order(resources: Sequence[Named]) -> list[Named]:
    """Puts every job or step after its upstreams."""
    by_name, done = {one.name: one for one in resources}, {}

    def visit(one: Named) -> None:
        for name in getattr(one, "depends_on", ()):
            if name in by_name:
                visit(by_name[name])
        done.setdefault(one.name, one)

    for one in resources:
        visit(one)
    return [*done.values()]


def _shape(nodes: Sequence[Node]) -> dict[str, object]:
    return {node.name: (set(node.depends_on), node.rule, node.job.name, has_schedule(node.job)) for node in nodes}


def _is_remembered(job: Job) -> bool:
    """Whether an apply finds the job by name.

    A one-off's run is remembered after retention or a prune, but not both.
    """
    has_run = job.has_fired and not job.is_cancelled
    return has_run and not job.is_gone if job.is_pruned else has_run or not job.is_gone


class Deployments(Model):
    """The model, extended with job names, workflows, and the replacing and pruning that `apply` does."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        # The ids that have had each name, oldest first. A deleted id becomes 0. A workflow has the id of its first
        # step.
        self.ids_by_name: dict[Key, list[int]] = {}
        self.workflows: dict[int, Sequence[Node]] = {}
        # The names that the application owns.
        self.owned: set[Key] = set()
        # The outcomes that successors reached immediately, during the current apply.
        self._early: list[Notification] = []

    def named(self, key: Key) -> list[Job]:
        """Returns the name's current job, or its workflow's steps. Retention may have removed them."""
        return self.members(self.ids_by_name[key][-1]) if key in self.ids_by_name else self.named_steps(key)[-1:]

    def named_steps(self, key: Key) -> list[Job]:
        """Returns the steps that have had this job name, oldest first."""
        return [job for job in self.jobs.values() if job.workflow and (job.spec.namespace, job.spec.name) == key]

    def members(self, number: int) -> list[Job]:
        return self.steps(number) or [self.jobs[number]] if number else []

    def predecessors(self, key: Key) -> list[Job]:
        """Returns the name's earlier jobs that are still finishing their work. Commands by name affect them too."""
        earlier = [self.members(number) for number in self.ids_by_name.get(key, [])[:-1]]
        earlier += [sorted(job.predecessors, key=lambda one: one.id) for job in self.named_steps(key)[-1:]]
        return [job for jobs in earlier for job in jobs if not job.has_finished_retiring]

    def replaced_by(self, workflow: int) -> list[Job]:
        """Returns the retiring steps of this workflow's predecessors. Its pauses and resumes affect them too."""
        before = {key: ids[: ids.index(workflow)] for key, ids in self.ids_by_name.items() if workflow in ids}
        return [job for key, ids in before.items() for job in self.predecessors(key) if job.workflow in ids]

    def name(self, key: Key, number: int) -> None:
        self.ids_by_name[key] = [*filter(None, self.ids_by_name.get(key, ())), number]

    def delete(self, job: Job) -> bool:
        if not super().delete(job):
            return False
        self._erase(job)
        if not job.workflow:
            self._forget(job.id)
        return True

    def _erase(self, job: Job) -> None:
        """Deletes a stopped job, and its descendants by force."""
        job.is_gone = job.is_deleted = True
        for child in [child for one in job.executions for child in one.family.children]:
            if not (child.is_gone or child.parent.is_removed or (child.is_cleanup and child.parent.family.is_cleaning)):
                self.stop(child)
                self._erase(child)

    def _forget(self, number: int) -> None:
        for key, ids in self.ids_by_name.items():
            if ids[-1:] == [number]:
                ids[-1] = 0
                self.owned.discard(key)

    # --- calls about workflows ---

    def create_workflow(self, first: int, namespace: str, nodes: Sequence[Node]) -> list[Job]:
        self.workflows[first], made = nodes, {}
        for node in in_order(nodes):
            number = first + nodes.index(node)
            spec = replace(node.job, namespace=namespace, rule=node.rule)
            made[node.name] = self.create(number, spec, map(made.get, node.depends_on), first, node.name)
        return self.steps(first)

    def change_workflow(self, verb: str, workflow: int) -> bool:
        steps = [job for job in self.steps(workflow) if not job.is_gone]
        if verb in ("pause", "resume"):
            if all(job.is_cancelled or job.has_fired for job in steps):
                return False
            for job in steps:
                if verb == "pause":
                    self.pause_queue(job)
                getattr(self, verb)(job)
            return True
        for job in steps:
            self.stop(job)
            if verb == "delete":
                self._erase(job)
        if verb == "delete":
            self._forget(workflow)
        return True

    def roots_to_trigger(self, workflow: int) -> list[Job]:
        """Returns the root steps that a trigger starts, or an empty list if the trigger must be refused."""
        roots = [job for job in self.steps(workflow) if not (job.upstreams or job.is_cancelled or job.has_fired)]
        is_refused = any(job.is_paused or job.is_retired or (job.recurs and self.would_overlap(job)) for job in roots)
        return [] if is_refused else roots

    def _must_backfill_wait(self, job: Job) -> bool:
        current = next((ids[-1] for ids in self.ids_by_name.values() if job.workflow in ids), 0) or job.workflow
        states = {one.state for one in self.steps(current) if job.workflow and not one.is_gone}
        is_workflow_paused = states & {"PAUSED", "SCHEDULED", "BLOCKED"} == {"PAUSED"}
        return is_workflow_paused or super()._must_backfill_wait(job)

    # --- deployments ---

    def pruned_names(self, namespace: str, resources: Sequence[Resource]) -> list[Key]:
        """Returns the names that a prune removes."""
        kept = {one.name for one in resources}
        return sorted(key for key in self.owned if key[0] == namespace and key[1] not in kept)

    def accepts(self, namespace: str, resources: Sequence[Resource], *, prune: bool) -> bool | None:
        """Whether the apply must be accepted: every upstream is among the resources, or remains in the cluster, and
        the job name of each new step is free, or is freed by the same call.

        Returns None if the manual leaves it open. That is the case if each job with a missing upstream has already run,
        or already depends on that upstream.
        """
        pruned_names = self.pruned_names(namespace, resources) if prune else []
        listed = {one.name: one for one in resources}
        for one in resources:
            for holder, key in self._name_sources(namespace, one):
                is_freed = key in pruned_names or (key[1] in listed and not self._has_run(namespace, listed[key[1]]))
                if not (is_freed or holder.state in (*ENDS, "COMPLETED") or self._has_run(namespace, one)):
                    return False
        outside = [(one, name) for one in resources for name in getattr(one, "depends_on", ()) if name not in listed]
        if any((namespace, name) in pruned_names for _, name in outside):
            return False
        lost = [(one, name) for one, name in outside if not any(map(_is_remembered, self.named((namespace, name))))]
        for key, name in [((namespace, one.name), name) for one, name in lost]:
            if name not in self._upstreams_by_name(key) and not any(job.has_fired for job in self.named(key)):
                return False
        return None if lost else True

    def _has_run(self, namespace: str, workflow: WorkflowSpec) -> bool:
        recurs = any(has_schedule(node.job) for node in workflow.nodes)
        return self._outcome_of_ended(self.named((namespace, workflow.name)), recurs=recurs) == "ALREADY_RAN"

    def _name_sources(self, namespace: str, resource: Resource) -> list[tuple[Job, Key]]:
        """Returns the steps of other workflows whose job names the resource takes, each with its workflow's key."""
        return [
            (job, key)
            for node in getattr(resource, "nodes", ())
            if node.job.name
            for job in self.named((namespace, node.job.name))
            for key, ids in self.ids_by_name.items()
            if job.workflow in ids and key[1] != resource.name and not (job.is_retired or job.is_gone)
        ]

    def freeing(self, namespace: str, resources: Sequence[Resource]) -> set[Key]:
        """Returns the workflows that an apply changes or prunes first, because they give up a job name."""
        return {key for one in resources for _, key in self._name_sources(namespace, one)}

    def _upstreams_by_name(self, key: Key) -> dict[str | None, Job]:
        """Returns the upstreams of the name's current job, by their names."""
        return {upstream.spec.name: upstream for job in self.named(key) for upstream in job.upstreams}

    def deploy(self, namespace: str, resources: Sequence[Resource], reported: Mapping[str, Ensured]) -> dict[str, str]:
        """Applies the resources, and returns the outcome for each name.

        The cluster's `reported` results supply new job ids.
        """
        outcomes, self._early, self._too_early = {}, [], []
        freeing = self.freeing(namespace, resources)
        for one in sorted(in_order(resources), key=lambda one: (namespace, one.name) not in freeing):
            ensure = self._ensure_job if isinstance(one, JobSpec) else self._ensure_workflow
            outcomes[one.name] = ensure((namespace, one.name), one, reported[one.name])
            for job in self.named((namespace, one.name)):
                job.is_pruned = False
        return outcomes

    def own(self, key: Key, outcome: str) -> str:
        """Returns the outcome of a resource that the application has applied: a new owner is a change."""
        is_new = key not in self.owned
        self.owned.add(key)
        return "UPDATED" if is_new and outcome == "UNCHANGED" else outcome

    def prune(self, key: Key) -> None:
        """Retires the name's current job, and its predecessors that are still working."""
        earlier = sorted({job.workflow or job.id for job in self.predecessors(key)}, reverse=True)
        for jobs in [self.named(key), *map(self.members, earlier)]:
            self._drop_unbegun(jobs)
            self._retire(jobs)
            # The cancel comes before downstreams are notified of a dropped run. A dropped tick may still end a run that
            # has begun.
            self._cancel_finished_retirees([job for job in jobs if not (job.workflow and job.recurs)])

    def _drop_unbegun(self, jobs: list[Job]) -> None:
        """Drops the occurrences of a single job, or the runs of a workflow, that no worker has begun."""
        roots = [job for job in jobs if not (job.is_gone or (job.workflow and job.upstreams))]
        touched = [one for job in roots for one in job.executions if one.attempts or one.state != "WAITING"]
        begun = {one.time_ms if one.job.recurs else ONCE for one in touched if not one.is_removed}
        has_replay = any(not one.may_begin for job in roots for one in job.unfinished)
        if has_replay or any(job.has_fired and not (job in roots or job.is_cancelled or job.is_gone) for job in jobs):
            begun.add(ONCE)
        for job in jobs:
            job.is_pruned = True
            self.cancel_backfill(job)
        for job in roots:
            unbegun = [one for one in job.unfinished if not one.attempts]
            if not job.workflow and unbegun and unbegun == job.unfinished:
                self.cancel(job)
            self.drop_queued(job)
            for one in unbegun:
                is_alone = len(roots) == 1 and (job.recurs or not job.workflow)
                if is_alone or (one.time_ms if job.recurs else ONCE) not in begun:
                    self.cancel_execution(one)

    def _ensure_job(self, key: Key, spec: JobSpec, reported: Ensured) -> str:
        spec, old = replace(spec, namespace=key[0]), self.named(key)
        named = {name: job for name in spec.depends_on for job in self.named((key[0], name)) if _is_remembered(job)}
        known = self._upstreams_by_name(key) | named
        upstreams = [known[name] for name in spec.depends_on if name in known]
        outcome = self._outcome_of_ended(old, recurs=has_schedule(spec) or any(one.recurs for one in upstreams))
        if outcome is None:
            if (set(old[0].upstreams), old[0].spec.rule) == (set(upstreams), spec.rule):
                return self._update(old, [spec])
            outcome = "REPLACED"
        if outcome != "ALREADY_RAN" and reported.id not in self.jobs:
            new = self.create(reported.id, spec, upstreams)
            unknown = {one for one in upstreams if one.recurs} - {one for job in old for one in job.upstreams}
            self._too_early += [
                (new, notification) for notification in self._notifications if notification.job in unknown
            ]
            self._pass_name(key, old, [new], outcome)
        return outcome

    def _ensure_workflow(self, key: Key, spec: WorkflowSpec, reported: Ensured) -> str:
        if spec.adopt_id and not self.named(key):
            self.name(key, spec.adopt_id)
        old = self.named(key)
        outcome = self._outcome_of_ended(old, recurs=any(has_schedule(node.job) for node in spec.nodes))
        if any(job.is_deleted for job in old) and any(job.has_fired for job in old):
            # The manual leaves open whether a one-off workflow forgets its run with a deleted step.
            outcome = reported.outcome
        if outcome is None:
            is_whole = not any(job.is_cancelled or job.is_deleted for job in old)
            if is_whole and _shape(self.workflows[old[0].id]) == _shape(spec.nodes):
                specs = {node.name: replace(node.job, namespace=key[0], rule=node.rule) for node in spec.nodes}
                outcome = self._update(old, [specs[job.step] for job in old])
                return "UPDATED" if spec.adopt_id else outcome
            outcome = "REPLACED"
        if outcome != "ALREADY_RAN" and reported.id not in self.jobs:
            self._pass_name(key, old, self.create_workflow(reported.id, key[0], spec.nodes), outcome)
        return outcome

    def _outcome_of_ended(self, old: list[Job], *, recurs: bool) -> str | None:
        """Returns the outcome if the name has no live job to compare with the request, or else None."""
        if not old or (old[0].is_pruned and (old[0].workflow or not _is_remembered(old[0]))):
            return "CREATED"
        if any(job.has_fired and not job.is_cancelled for job in old):
            return "REPLACED" if recurs else "ALREADY_RAN"
        if all(job.is_cancelled or job.is_deleted for job in old):
            return "CREATED" if all(job.is_gone for job in old) else "REVIVED"
        return None

    def _update(self, jobs: list[Job], specs: list[JobSpec]) -> str:
        changed = [(job, spec) for job, spec in zip(jobs, specs, strict=True) if job.spec != spec]
        for job, spec in changed:
            self.update(job, spec)
        return "UPDATED" if changed else "UNCHANGED"

    def _pass_name(self, key: Key, old: list[Job], new: list[Job], outcome: str) -> None:
        """Gives the name to new jobs. A successor takes over the pauses, and the work that has not begun."""
        self.name(key, new[0].id)
        if outcome == "CREATED":
            # The owner was forgotten with the last job of the name.
            self.owned.discard(key)
        for job in old if outcome == "REPLACED" else ():
            # A pruned one-off may have been replayed since.
            job.has_finished_retiring = False
        live = {job.step: job for job in old if not job.is_retired and job.state in ("SCHEDULED", "BLOCKED", "PAUSED")}
        roots = [job for job in live.values() if not job.upstreams]
        is_paused = bool(live) and all(job.is_paused for job in roots or live.values())
        for job in new:
            before = live.get(job.step)
            if before and job.spec.delay is not None and job.spec.delay == before.spec.delay:
                # A delay counts from the first call that named it.
                job.next_ms = max(before.next_ms, self.now_ms)
            is_kept = any(one.step == job.step and not (one.is_cancelled or one.is_gone) for one in old)
            is_new_in_pause = is_paused and not (job.upstreams and is_kept)
            had_paused_queue = any(one.step == job.step and one.is_queue_paused for one in old)
            if outcome == "REPLACED" and ((before and before.is_paused) or had_paused_queue or is_new_in_pause):
                self.pause(job)
            job.predecessors = [one for one in self.predecessors(key) if one.step == job.step]
            if job.workflow and job.spec.name:
                holders = self.named_steps((key[0], job.spec.name))[:-1]
                job.predecessors += [
                    one for one in holders if (one.is_retired or one in old) and one not in job.predecessors
                ]
        old_by_step = {job.step: job for job in old}
        for job in live.values():
            if has_schedule(job.spec):
                successors = [
                    one for one in new if has_schedule(one.spec) and old_by_step.get(one.step, roots[0]) is job
                ]
                self._hand_over_ticks(job, successors)
        if any(has_schedule(job.spec) and not (job.is_retired or job.is_cancelled or job.is_gone) for job in old):
            coming_ms = [time_ms for job in new for time_ms in (job.next_ms, *(one.time_ms for one in job.queued))]
            for job in new:
                job.inherited_until_ms = min([self.now_ms, *(time_ms - 1 for time_ms in coming_ms if time_ms)])
        for job in old:
            if job.upstreams and not (job.workflow or job.is_retired or job.is_cancelled or job.has_fired):
                self._hand_over_occurrences(job, new[0])
        for job in old:
            if not (job.is_retired or job.is_gone):
                job.replaced_by = next((one for one in new if one.step == job.step), None)
        self._retire(old)

    def _hand_over_ticks(self, job: Job, successors: list[Job]) -> None:
        while job in self.due():
            self.fire(job)
        if job.is_paused:
            queueing = [
                successor for successor in successors if successor.is_paused and successor.spec.overlap == "QUEUE"
            ]
            passed = [(one, successor) for successor in queueing for one in job.queued]
            passed = [
                (one, successor) for one, successor in passed if successor.step == job.step or not one.has_own_payload
            ]
            for one, successor in passed:
                successor.queued.append(
                    replace(one, job=successor, deadline_ms=self._deadline_ms(successor, one.time_ms))
                )
            job.queued = [one for one in job.queued if all(one is not other for other, _ in passed)]
            self.drop_queued(job)
            for successor in successors:
                successor.paused_ms = job.paused_ms
        # A job that is not paused has due ticks left only if they wait their turn.
        if successors and (job.is_paused or (job.next_ms is not None and job.next_ms <= self.now_ms)):
            for successor in successors:
                successor.next_ms = job.next_ms
            job.next_ms = None

    def _hand_over_occurrences(self, job: Job, successor: Job) -> None:
        """Passes unstarted occurrences to the successor.

        They are skipped instead if the successor has a new recurring upstream, whose past outcomes it cannot receive.
        """
        known = {one: old for one in successor.upstreams for old in job.upstreams if one in (old, old.successor)}
        sources = [one for one in successor.upstreams if one.recurs]
        for time_ms in job.unstarted if job.recurs else ():
            ends = dict(zip(job.upstreams, self.ends(job, time_ms), strict=True))
            for one, old in known.items():
                has_not_run = ends[old] in (None, "skipped") and not job.outcome_numbers.get((time_ms, old))
                if has_not_run and one is not old:
                    ends[old] = None if self._will_end(one, time_ms) else "skipped"
            del job.outcomes[time_ms]
            if not sources or not known.keys() >= set(sources):
                self.counts[job.spec.namespace, "skipped"] += 1
                job.skipped.add(time_ms)
            elif passed := {one: ends[known[one]] for one in sources if ends.get(known[one])}:
                successor.outcomes[time_ms] = passed
                successor.outcome_numbers |= {
                    (time_ms, one): job.outcome_numbers.get((time_ms, known[one]), 0) for one in passed
                }
                successor.revived |= job.revived & {time_ms}
        job.queued = []
        if job.recurs and successor.recurs:
            # The successor evaluates its rule at once. Of the downstreams that this apply creates, only successors get
            # the outcome.
            self.evaluate(successor)
            for notification in self._early if known.keys() >= set(sources) else ():
                if known.get(notification.job, notification.job) is not notification.job:
                    self._receive(successor, notification)
            self._early += [notification for notification in self._notifications if notification.job is successor]
            self._notifications = deque(
                notification for notification in self._notifications if notification.job is not successor
            )

    def _will_end(self, job: Job, time_ms: int) -> bool:
        """Whether a tick is in progress or pending in the job, in its transitive upstreams, or in their
        predecessors.
        """
        is_live = not (job.is_cancelled or job.is_retired or job.is_gone)
        times_ms = [one.time_ms for one in (*job.unfinished, *job.queued)] + (job.unstarted if is_live else [])
        times_ms += [
            notification.time_ms
            for notification in (*self._notifications, *self._early)
            if notification.job is job and notification.may_begin
        ]
        above = [one for one in self.present() if one.successor is job or (is_live and one in job.upstreams)]
        is_pending = is_live and job.recurs and job.next_ms is not None and job.next_ms <= time_ms
        return is_pending or time_ms in times_ms or any(self._will_end(one, time_ms) for one in above)

    def _retire(self, jobs: list[Job]) -> None:
        for job in jobs:
            job.is_retired = True
            if has_schedule(job.spec) and not job.is_cancelled:
                self.drop_due(job)
                job.is_paused = False
