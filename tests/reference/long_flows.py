"""Extends the reference model with cleanups and rounds, as docs/long-flows.md states them.

Unlike the cluster, the model stores nothing for a tree that winds down. It searches the tree.
"""

from collections.abc import Callable
from dataclasses import replace

from raftsched.client import JobSpec
from tests.reference.jobs import CLEANUPS, ENDS, Entry, Execution, Family, Job, Spawn, key_of
from tests.reference.turns import Turns


class LongFlows(Turns):
    """The model, extended with flows that clean up after a cancel, and that continue as new."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        # The executions that were cancelled with cleanups, each with the root of its tree.
        self._cleaning: dict[Execution, Job] = {}
        # For each execution that has asked for its next round: the run that has asked, and the payload.
        self._staged: dict[Execution, tuple[tuple[int, int], str]] = {}

    # --- cleanups ---

    def set_cleanup(self, flow: Execution, name: str, repeat: int, spec: JobSpec | None) -> None:
        family = flow.family
        if (entry := family.journal.get(("CLEANUP", name, repeat))) and entry.outcome == "DONE":
            return
        self._record(flow, "CLEANUP", name, repeat)
        entry = family.journal["CLEANUP", name, repeat]
        entry.outcome, entry.names_cleanup, family.has_begun = "DONE", spec is not None, True
        family.cleanups.pop(name, None)
        if spec:
            inherited = {"tenant": spec.tenant or flow.spec.tenant, "labels": spec.labels or flow.spec.labels}
            family.cleanups[name] = replace(spec, namespace=flow.job.spec.namespace, **inherited)

    def start_cleanups(self, id_of: Callable[[JobSpec], int]) -> bool:
        """Creates the cleanups whose trees have stopped. Returns whether there were any."""
        ready = [one for one in self._cleaning if one.family.awaits_cleanups and not self._has_work_below(one)]
        for flow in ready:
            family = flow.family
            family.awaits_cleanups, family.journal["SPAWN", CLEANUPS, 0] = False, Entry("DONE")
            family.spawns[CLEANUPS] = Spawn(len(family.spawns) + 1)
            for spec in family.cleanups.values():
                family.spawns[CLEANUPS].children.append(job := self.create(id_of(spec), spec, ()))
                job.parent = flow
        return bool(ready)

    def _has_work_below(self, flow: Execution) -> bool:
        """Whether a handler of its tree may still run, or a descendant has yet to clean up."""
        below = [one for child in flow.family.children for one in child.executions if not child.is_cleanup]
        below += [one for child in flow.family.children for one in child.executions if one.state == "CANCELLED"]
        below += [one for one in flow.family.left_by if one is not flow]
        return flow in self.stopping or any(one.family.is_cleaning or self._has_work_below(one) for one in below)

    def root_of(self, job: Job) -> Job:
        for one in [job, *(parent.job for parent in job.ancestors)]:
            if one.parent in self._cleaning and one.parent.family.is_cleaning:
                return self._cleaning[one.parent]
        return super().root_of(job)

    def _is_key_held(self, job: Job) -> bool:
        roots = [root for flow, root in self._cleaning.items() if flow.family.is_cleaning]
        # A cleanup that has failed may have left children.
        roots += [root for flow, root in self._roots.items() if flow.family.unfinished and flow.job.is_of_cleanup]
        is_afresh = any(one.family.is_cancelled for one in job.executions)
        return super()._is_key_held(job) or any(
            key_of(root.spec) == key_of(job.spec) for root in roots if root is not job or is_afresh
        )

    def _end(self, execution: Execution, state: str, counted_as: str = "") -> None:
        if state == "CANCELLED" and execution.family.cleanups:
            self._cleaning[execution], execution.family.awaits_cleanups = self.root_of(execution.job), True
        if state == "CANCELLED" and execution.family.is_used:
            root = [execution, *execution.job.ancestors][-1].job
            root.orphaned += [execution] * root.limits_overlap
        super()._end(execution, state, counted_as)

    def replay(
        self, execution: Execution, *, keep_progress: bool, afresh: bool = False, start: int | None = None
    ) -> bool:
        if not super().replay(execution, keep_progress=keep_progress, afresh=afresh, start=start):
            return False
        family, left = execution.job.executions[-1].family, execution.family
        if family is not left:
            family.round, family.cleanups, left.cleanups = left.round, left.cleanups, {}
            family.has_begun = family.has_named = left.has_named
            family.left_by = [execution] * left.has_named
        return True

    # --- rounds ---

    def continue_as_new(self, flow: Execution, payload: str) -> bool:
        family = flow.family
        has_unfinished = any(child.state not in ENDS for child in family.children)
        if flow.spec.at_most_once or has_unfinished or family.unshown_failures:
            return False
        self._go_on(flow)
        family.has_begun, flow.must_suspend, self._staged[flow] = True, True, (flow.run, payload)
        return True

    def leaves_work(self, flow: Execution) -> bool:
        """Whether work goes on below the children that have ended. The model has no round with such work."""
        ended = [one for child in flow.family.children for one in child.executions if child.state in ENDS]
        return self._has_work_below(flow) or any(one.family.unfinished or self.leaves_work(one) for one in ended)

    def report(self, executions: list[Execution], outcome: str) -> None:
        staged = {one: self._staged.pop(one) for one in executions if one in self._staged}
        going_on = [
            one for one, (run, _) in staged.items() if (run, one.state, outcome) == (one.run, "RUNNING", "wait")
        ]
        going_on = [one for one in going_on if not one.is_cancel_requested]
        super().report([one for one in executions if one not in going_on], outcome)
        for one in going_on:
            self._begin_round(one, staged[one][1])

    def _begin_round(self, flow: Execution, payload: str) -> None:
        old, job = flow.family, flow.job
        for name in old.received & {*flow.signals}:
            if name not in old.sent_again:
                flow.replace_signal(name, queued.pop(0) if (queued := flow.signals.queued.get(name)) else None)
            elif flow.is_triggered:
                flow.signals.place(name, flow.signals[name], old.sent_again[name])
            else:
                flow.replace_signal(name, (flow.signals[name], old.sent_again[name]))
        for name, value in flow.signals.items():
            has_copy = job.shared_signals.get(name) == (value, flow.sent_for[name])
            if has_copy and not (flow.is_triggered and name in job.signals):
                job.shared_signals[name] = value, payload
            flow.sent_for[name] = payload
        flow.family = Family(has_begun=True, signals=old.signals, sent_for=old.sent_for, round=old.round + 1)
        flow.family.cleanups, flow.family.has_named = old.cleanups, old.has_named
        flow.family.seen_keys = {((old.round, *step), 0): key for step, key in old.seen_keys.items()}
        for child in old.children:
            child.parent = None
        # The dead letters that it has replayed have lost their journal too.
        old.journal, old.spawns, old.cleanups = {}, {}, {}
        flow.payload, flow.has_own_payload, flow.progress = payload, True, None
        flow.state, flow.failures, flow.has_failing_step, flow.is_released = "WAITING", 0, False, False
