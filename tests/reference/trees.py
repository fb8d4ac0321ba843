"""Extends the reference model with children, waits and signals, as the manual and child.proto state them.

Unlike the cluster, the model keeps no counts. It derives every wait from the states of the children.
"""

from dataclasses import replace

from tests.reference.jobs import (
    CLEANUPS,
    ENDS,
    PAUSE,
    PAUSED_STEP,
    SLEEP,
    Entry,
    Execution,
    Family,
    Job,
    Spawn,
    Upload,
    Wait,
    ms,
)
from tests.reference.journals import Journals
from tests.reference.signals import next_arrival


class Trees(Journals):
    """The model, extended with executions that spawn and wait."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        # The children of replayed parents. They follow after the call, which may replay some of them itself.
        self._to_replay: list[Job] = []

    # --- calls of handlers ---

    def spawn(self, parent: Execution, key: str, upload: Upload, ids: list[int]) -> None:
        self._record(parent, "SPAWN", key)
        spawn = parent.family.spawns[key] = Spawn(len(parent.family.spawns) + 1)
        for number, spec, sent_ms in zip(ids, upload.specs, upload.sent_ms, strict=True):
            inherited = {"tenant": spec.tenant or parent.spec.tenant, "labels": spec.labels or parent.spec.labels}
            child = self.create(number, replace(spec, namespace=parent.job.spec.namespace, **inherited), ())
            child.parent, child.next_ms = parent, sent_ms + ms(spec.delay)
            spawn.children.append(child)

    def refuses_wait(self, parent: Execution, wait: Wait, timeout_ms: int | None) -> bool:
        """Whether a strict handler repeats a wait that has returned a signal."""
        journal = parent.family.journal
        before = journal.get(wait._replace(repeat=wait.repeat - 1).identity)
        return bool(parent.strict and timeout_ms != 0 and wait.identity not in journal and before and before.signal)

    def check_wait(self, parent: Execution, wait: Wait, timeout_ms: int | None) -> Entry:
        family = parent.family
        family.has_begun = family.has_waited = True
        family.waits_first |= not (wait.signal or family.spawns)
        wait = family.resolved(wait)
        if wait.identity not in family.journal:
            self._reset_attempts(parent)
            # A pause shows a failed try that its worker has not reported as one.
            is_after_try = any(it.outcome == "FAILED" and not it.is_handled for it in family.calls_of(PAUSED_STEP)[-1:])
            if wait.signal != PAUSE or is_after_try:
                self._note_try(parent, has_failed=wait.signal == PAUSE)
        entry = family.journal.setdefault(wait.identity, Entry("PENDING"))
        if entry.outcome == "DONE" or entry.is_handled:
            return entry
        if entry.run != parent.run:
            self._go_on(parent)
            entry.run = parent.run
        if entry.outcome == "TIMED_OUT":
            return entry
        # A failed wait begins anew if its child has been replayed.
        if timeout_ms is not None and (entry.deadline_ms is None or entry.outcome == "FAILED"):
            entry.deadline_ms = self.now_ms + timeout_ms
        entry.states = [child.state for spawn in family.covered(wait) for child in spawn.children]
        entry.failed_spawns = []
        if self._is_over(parent, wait):
            self._end_wait(parent, wait, entry)
        elif self._is_overdue(entry):
            entry.outcome = "DONE" if wait.is_sleep else "TIMED_OUT"
        else:
            entry.outcome, family.wait, parent.must_suspend = "PENDING", wait, True
        return entry

    def _end_wait(self, parent: Execution, wait: Wait, entry: Entry) -> None:
        family = parent.family
        for spawn in family.covered(wait):
            family.shown |= {*spawn.failed}
            if spawn.failed:
                spawn.seen_failing_by.append(entry)
            if {*spawn.failed} - family.handled and not spawn.is_cancelled:
                entry.failed_spawns.append(spawn)
        entry.outcome = "FAILED" if entry.failed_spawns else "DONE"
        if wait.signal:
            entry.signal, entry.value = next(one for one in parent.visible_signals.items() if one[0] in wait.signals)
            family.may_be_warned = True
            family.received.add(entry.signal)
            family.sent_again.pop(entry.signal, None)

    def cancel_children(self, parent: Execution, key: str) -> None:
        self._record(parent, "CANCEL", key)
        self._cancel_spawn(parent.family.spawns[key])

    def _cancel_spawn(self, spawn: Spawn) -> None:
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
            if outcome == "success":
                self._go_on(one)
            is_held = outcome == "success" and (one.family.unfinished or one.family.unshown_failures)
            if not is_held and outcome != "wait":
                others.append(one)
            elif one.is_cancel_requested:
                self._end(one, "CANCELLED")
            else:
                one.state = "RETURNED" if is_held else "SUSPENDED"
                one.pauses += one.is_in_pause
        super().report(others, outcome)

    # --- calls of users ---

    def end_pause(self, execution: Execution) -> None:
        family = execution.family
        family.journal[family.wait.identity].deadline_ms = self.now_ms
        execution.state = "WAITING"

    def signal(
        self, job: Job, execution: Execution | None, name: str, value: bytes, *, distinct: bool = False
    ) -> bool | None:
        """Returns whether the signal is new, or None if it must be refused."""
        if name == SLEEP:
            return None
        if execution is None:
            runs = [one for one in job.unfinished if not one.is_triggered] or job.unfinished
            if job.recurs or len({one.payload for one in runs}) > 1:
                return None
            execution = next(iter(runs or job.executions[-1:] * job.has_fired), None)
        signals, is_triggered = (execution or job).signals, execution and execution.is_triggered
        has_ended = (execution.is_cut_off or not execution.is_open) if execution else job.is_cancelled
        payload = (execution or job.spec).payload
        if execution and execution.state == "DEAD_LETTER":
            payload = execution.next_payload
        if name in signals or has_ended:
            may_queue = not has_ended and (execution or job).sent_for[name] == payload
            if distinct and may_queue:
                signals.enqueue(name, value)
                return True
            if (execution.visible_signals if is_triggered else signals).get(name) != value:
                return None
            if may_queue and execution and name in execution.family.received:
                if not (queued := signals.queued.get(name)):
                    execution.family.sent_again.setdefault(name, next_arrival())
                elif queued[-1][0] != value:
                    signals.enqueue(name, value)
            return False
        signals.place(name, value, next_arrival())
        (execution or job).sent_for[name] = payload
        if not (job.recurs or (is_triggered and name in job.shared_signals)):
            job.shared_signals.place(name, (value, payload), next_arrival())
        return True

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

    def is_superseded(self, dead_letter: Execution) -> bool:
        """Whether bulk replays skip it."""
        job = dead_letter.job
        if not job.ancestors:
            return dead_letter.stays_superseded
        return job.is_being_handled or (job.is_handled and (job.parent.strict or job.is_needed))

    def replay(
        self, execution: Execution, *, keep_progress: bool, afresh: bool = False, start: int | None = None
    ) -> bool:
        if execution.is_resolved or not super().replay(execution, keep_progress=keep_progress):
            return False
        fresh, family, job = self.started[-1], execution.family, execution.job
        if job.is_handled and job.is_needed:
            (spawn,) = [one for one in job.parent.family.spawns.values() if job in one.children]
            self.unhandle_spawn(job.parent.family, spawn)
        if job.parent:
            job.parent.family.shown.discard(job)
            job.parent.family.handled.discard(job)
        if job.ancestors and job.parent.state in ENDS:
            self._note_orphans(job.parent)
        self._forget_signals(execution, 0 if afresh else start)
        if afresh or start is not None:
            self._renew_keys(family, start or 0)
        if afresh:
            fresh.family = Family(signals=family.signals.hand_over(), sent_for=dict(family.sent_for))
            fresh.family.step_keys, fresh.family.seen_keys = family.step_keys, family.seen_keys
            self._cancel_family(family)
            return True
        fresh.family = family
        if start is not None:
            self._forget_from(execution, start)
        self._reopen(family)
        for child in family.children:
            child.parent = fresh
        self._to_replay += family.children
        return True

    # --- consequences ---

    def propagate_all(self) -> None:
        """First replays children, wakes the parents whose waits are over, and ends those that have returned."""
        while self._to_replay:
            child = self._to_replay.pop(0)
            if child.state == "DEAD_LETTER" and not (child.is_handled or child.executions[-1].needs_choice()):
                self.replay(child.executions[-1], keep_progress=False)
        while sum(map(self._recheck, self.executions())):
            pass
        for one in self.executions():
            if one.state == "DEAD_LETTER" and (job := one.job).ancestors:
                one.stays_superseded = job.is_spawn_cancelled or bool(job.is_handled and job.parent.strict)
        super().propagate_all()

    def overdue_waits(self) -> list[Execution]:
        """Returns the suspended executions whose timeout has passed."""
        suspended = [one for one in self.executions() if one.state == "SUSPENDED"]
        return [one for one in suspended if self._is_overdue(one.family.journal[one.family.wait.identity])]

    def _is_overdue(self, wait: Entry) -> bool:
        return wait.deadline_ms is not None and wait.deadline_ms <= self.now_ms

    def _recheck(self, one: Execution) -> bool:
        """Returns whether the execution has ended by this call."""
        family = one.family
        if one.state == "SUSPENDED":
            if self._is_over(one, family.wait):
                one.state = "WAITING"
        elif one.state == "RETURNED" and not family.unfinished:
            self._end(one, "DEAD_LETTER" if family.unshown_failures else "SUCCEEDED")
            return True
        return False

    def _is_over(self, parent: Execution, wait: Wait) -> bool:
        if wait.signal:
            return any(name in parent.visible_signals for name in wait.signals)
        spawns = parent.family.covered(wait)
        if wait.fail_fast and any(spawn.failed and not spawn.is_cancelled for spawn in spawns):
            return True
        if any(spawn.failed for spawn in spawns) and self._cleans_below(parent, is_cancelled=False):
            return False
        return all(child.state in ENDS for spawn in spawns for child in spawn.children)

    def _cleans_below(self, parent: Execution, *, is_cancelled: bool) -> bool:
        """Whether a child has yet to clean up, or a descendant below a child that a cancel has reached."""
        reached = [one for one in parent.family.left_by if one.family is not parent.family]
        for spawn in parent.family.spawns.values():
            for child in spawn.children:
                is_covered = spawn.is_cancelled or (is_cancelled and not child.is_cleanup)
                reached += [one for one in child.executions if is_covered or one.state == "CANCELLED"]
        return any(one.family.is_cleaning or self._cleans_below(one, is_cancelled=True) for one in reached)

    def _end(self, execution: Execution, state: str, counted_as: str = "") -> None:
        if state == "DEAD_LETTER" and execution.family.unfinished:
            self._note_orphans(execution)
        super()._end(execution, state, counted_as)
        if state == "CANCELLED":
            self._cancel_family(execution.family)

    def _note_orphans(self, parent: Execution) -> None:
        root = [parent, *parent.job.ancestors][-1]
        calls = [entry_type for entry_type, _, _ in root.family.journal]
        if not root.strict and ("WAIT" in calls[-1:] if root.strict is None else root.family.has_waited):
            root.family.may_be_warned = True
        elif root.job.limits_overlap:
            root.job.orphaned.append(parent)

    def _displace(self, older: Execution) -> None:
        if older.state in ENDS:
            self._cancel_family(older.family)
        else:
            super()._displace(older)

    def _cancel_families(self, job: Job) -> None:
        for one in job.executions:
            if one.is_open:
                self._cancel_family(one.family)

    def _cancel_family(self, family: Family) -> None:
        family.is_cancelled = family.is_used
        for key, spawn in family.spawns.items():
            if key != CLEANUPS:
                self._cancel_spawn(spawn)
