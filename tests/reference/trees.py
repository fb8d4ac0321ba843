"""Extends the reference model with children, waits and signals, as the manual and child.proto state them.

Unlike the cluster, the model keeps no counts. It derives every wait from the states of the children.
"""

from dataclasses import replace

from tests.reference.deployments import Deployments
from tests.reference.jobs import ENDS, Execution, Family, Job, Spawn, Upload, Wait, ms


class Trees(Deployments):
    """The model, extended with executions that spawn and wait."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        # The children of replayed parents. They follow after the call, which may replay some of them itself.
        self._to_replay: list[Job] = []

    # --- calls of handlers ---

    def spawn(self, parent: Execution, key: str, upload: Upload, ids: list[int]) -> None:
        spawn = parent.family.spawns[key] = Spawn(len(parent.family.spawns) + 1)
        for number, spec, sent_ms in zip(ids, upload.specs, upload.sent_ms, strict=True):
            inherited = {"tenant": spec.tenant or parent.spec.tenant, "labels": spec.labels or parent.spec.labels}
            child = self.create(number, replace(spec, namespace=parent.job.spec.namespace, **inherited), ())
            child.parent, child.next_ms = parent, sent_ms + ms(spec.delay)
            spawn.children.append(child)

    def check_wait(self, parent: Execution, wait: Wait, timeout_ms: int | None) -> str:
        """Returns the name of a WaitOutcome."""
        family = parent.family
        family.waits_first |= not (wait.signal or family.spawns)
        wait = family.resolved(wait)
        if any(map(wait.is_same_as, family.timed_out)):
            return "TIMED_OUT"
        if outcome := self._outcome(parent, wait):
            family.shown |= {child for spawn in family.covered(wait) for child in spawn.failed}
            family.wait = None if wait.is_same_as(family.wait) else family.wait
            return outcome
        family.has_begun = True
        deadline_ms = None if timeout_ms is None else self.now_ms + timeout_ms
        deadline_ms = family.deadline_ms if wait.is_same_as(family.wait) else deadline_ms
        if deadline_ms is not None and deadline_ms <= self.now_ms:
            family.timed_out.add(wait)
            return "TIMED_OUT"
        family.wait, family.deadline_ms, parent.must_suspend = wait, deadline_ms, True
        return "SUSPEND"

    def cancel_children(self, spawn: Spawn) -> None:
        spawn.is_cancelled = True
        for child in spawn.children:
            if child.state not in ENDS:
                self.stop(child)
            elif child.executions:
                self._cancel_family(child.executions[-1].family)

    def lease(self, execution: Execution) -> None:
        super().lease(execution)
        execution.must_suspend = False

    def report(self, executions: list[Execution], outcome: str) -> None:
        """Also takes the outcome "wait"."""
        others = []
        for one in executions:
            is_held = outcome == "success" and (one.family.unfinished or one.family.unshown_failures)
            if not is_held and outcome != "wait":
                others.append(one)
            elif one.is_cancel_requested:
                self._end(one, "CANCELLED")
            else:
                one.state = "RETURNED" if is_held else "SUSPENDED"
        super().report(others, outcome)

    # --- calls of users ---

    def signal(self, job: Job, execution: Execution | None, name: str, value: bytes) -> bool:
        if job.recurs and execution is None:
            return False
        signals = execution.signals if execution else job.signals
        if name not in signals:
            newest = execution or next(reversed(job.executions), None)
            if job.is_cancelled or (newest and (newest.refuses_replay or not newest.is_open)):
                return False
        return signals.setdefault(name, value) == value

    def cancel(self, job: Job) -> bool:
        if job.refuses_cancel:
            return False
        has_children = any(one.is_open and one.family.children for one in job.executions)
        if not (super().cancel(job) or has_children):
            return False
        self._cancel_families(job)
        return True

    def stop(self, job: Job) -> None:
        super().stop(job)
        self._cancel_families(job)

    def delete(self, job: Job) -> bool:
        has_open_tree = any(one.is_open and one.family.unfinished for one in job.executions)
        return not (has_open_tree or job.is_needed) and super().delete(job)

    def cancel_execution(self, execution: Execution) -> bool:
        if execution.state == "RUNNING" and execution.family.is_used:
            self._end(execution, "CANCELLED")
        return super().cancel_execution(execution)

    def discard(self, execution: Execution) -> bool:
        self._cancel_family(execution.family)
        return super().discard(execution)

    def replay(self, execution: Execution, *, keep_progress: bool) -> bool:
        if execution.is_resolved or not super().replay(execution, keep_progress=keep_progress):
            return False
        fresh, family = self.started[-1], execution.family
        fresh.family, family.wait, family.timed_out = family, None, set()
        if parent := execution.job.parent:
            parent.family.shown.discard(execution.job)
        for child in family.children:
            child.parent = fresh
        self._to_replay += family.children
        return True

    # --- consequences ---

    def propagate_all(self) -> None:
        """First replays children, wakes the parents whose waits are over, and ends those that have returned."""
        while self._to_replay:
            if (child := self._to_replay.pop(0)).state == "DEAD_LETTER":
                self.replay(child.executions[-1], keep_progress=False)
        while sum(map(self._recheck, self.executions())):
            pass
        super().propagate_all()

    def overdue_waits(self) -> list[Execution]:
        """Returns the suspended executions whose timeout has passed."""
        timed = [one for one in self.executions() if one.state == "SUSPENDED" and one.family.deadline_ms is not None]
        return [one for one in timed if one.family.deadline_ms <= self.now_ms]

    def _recheck(self, one: Execution) -> bool:
        """Returns whether the execution has ended by this call."""
        family = one.family
        if one.state == "SUSPENDED":
            if self._outcome(one, family.wait):
                one.state = "WAITING"
        elif one.state == "RETURNED" and not family.unfinished:
            self._end(one, "DEAD_LETTER" if family.unshown_failures else "SUCCEEDED")
            return True
        return False

    def _outcome(self, parent: Execution, wait: Wait) -> str | None:
        if wait.signal:
            return "DONE" if wait.signal in parent.signals else None
        spawns = parent.family.covered(wait)
        if wait.fail_fast and any(spawn.failed and not spawn.is_cancelled for spawn in spawns):
            return "CHILD_FAILED"
        return "DONE" if all(child.state in ENDS for spawn in spawns for child in spawn.children) else None

    def _end(self, execution: Execution, state: str, counted_as: str = "") -> None:
        super()._end(execution, state, counted_as)
        if state == "CANCELLED":
            self._cancel_family(execution.family)

    def _cancel_families(self, job: Job) -> None:
        for one in job.executions:
            if one.is_open:
                self._cancel_family(one.family)

    def _cancel_family(self, family: Family) -> None:
        family.is_cancelled = family.is_used
        for spawn in family.spawns.values():
            self.cancel_children(spawn)
