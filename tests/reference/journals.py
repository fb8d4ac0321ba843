"""Extends the reference model with the journal, as docs/steps.md and child.proto state it. `trees.py` builds on it.

Unlike the cluster, which counts, the model keeps the set of the children whose failures are handled.
"""

from tests.reference.deployments import Deployments
from tests.reference.jobs import Entry, Execution, Family, Spawn


class Journals(Deployments):
    """The model, extended with steps, and with the rules that make a failure final."""

    def begin_step(self, execution: Execution, name: str, repeat: int) -> Entry | None:
        """Returns the step's entry, or None if the step must be refused."""
        entry = execution.family.journal.get(("STEP", name, repeat))
        if entry and entry.outcome in ("DONE", "RESULT_LOST"):
            return entry
        if execution.is_cancel_requested:
            return None
        self._go_on(execution)
        entry = execution.family.journal["STEP", name, repeat] = Entry("PENDING", execution.run)
        return entry

    def step_key(self, execution: Execution, name: str, *, wants_own: bool) -> tuple[bool, int]:
        """Returns whether the step's next try has a key of its own, and how often replays have renewed its key."""
        is_own, renewals = execution.family.step_keys.get(name, (None, 0))
        return wants_own if is_own is None else is_own, renewals

    def _renew_keys(self, family: Family, start: int) -> None:
        for (kind, name, _), entry in [*family.journal.items()][start:]:
            if kind == "STEP" and entry.outcome == "DONE":
                family.step_keys[name] = None, family.step_keys[name][1] + 1

    def end_step(
        self, execution: Execution, entry: Entry, outcome: str, value: bytes, *, is_retried: bool, is_own: bool
    ) -> None:
        entry.outcome, entry.is_handled = outcome, is_retried or (outcome == "FAILED" and is_own)
        if is_retried or outcome == "DONE":
            self._note_try(execution, has_failed=is_retried)
        if outcome == "DONE":
            entry.value = value
            if execution.strict is not None:
                self._reset_attempts(execution)

    def _note_try(self, execution: Execution, *, has_failed: bool) -> None:
        if not execution.is_cancel_requested:
            execution.has_failing_step = has_failed
            execution.has_failed |= has_failed

    def patch(self, execution: Execution, name: str) -> None:
        execution.family.journal.setdefault(("PATCH", name, 0), Entry("DONE"))

    def unhandle_step(self, family: Family, name: str) -> None:
        for entry in family.calls_of(name)[-1:]:
            if entry.is_handled:
                entry.is_handled, entry.run = False, None

    def unhandle_spawn(self, family: Family, spawn: Spawn) -> None:
        """Makes the next run get the spawn's failures anew, at each wait that has seen one of them."""
        family.handled -= {*spawn.children}
        for entry in spawn.seen_failing_by:
            if entry.outcome in ("DONE", "FAILED"):
                entry.outcome, entry.is_handled, entry.run = "FAILED", False, None
        spawn.seen_failing_by = []

    def snooze(self, execution: Execution) -> None:
        """A handler that snoozes right after a timeout looks again in its next run."""
        for entry in execution.family.journal.values():
            if entry.outcome == "TIMED_OUT" and entry.run == execution.run and not entry.is_handled:
                entry.outcome = "PENDING"

    def _record(self, execution: Execution, entry_type: str, key: str, repeat: int = 0) -> None:
        if (entry_type, key, repeat) not in execution.family.journal:
            self._go_on(execution)
            self._reset_attempts(execution)
            execution.family.journal[entry_type, key, repeat] = Entry("DONE")

    def _go_on(self, execution: Execution) -> None:
        """The run begins another call or returns, so it has handled the failures that it got."""
        for entry in execution.family.journal.values():
            is_open = entry.outcome in ("FAILED", "TIMED_OUT") and not entry.is_handled
            # A worker that ignores journals handles no child's failure.
            if is_open and entry.run == execution.run and not (entry.failed_spawns and execution.strict is None):
                entry.is_handled = True
                for spawn in entry.failed_spawns:
                    execution.family.handled |= execution.family.shown.intersection(spawn.children)

    def _reset_attempts(self, execution: Execution) -> None:
        if execution.warned_run != execution.run:
            execution.failures = 0

    def start_of(self, execution: Execution, from_entry: str) -> int | None:
        """Returns the position at which a replay from this entry begins, or None if it must be refused."""
        journal = execution.family.journal
        calls, entries = [*journal], [*journal.values()]
        named = [
            calls.index(("STEP", name, 0)) if kind == "STEP" else at
            for at, (kind, name, _) in enumerate(calls)
            if (kind, name) == ("STEP", from_entry) or (kind == "WAIT" and from_entry in name[2])
        ]
        start = int(from_entry[1:]) if from_entry.startswith("@") else named[-1] if named else len(calls)
        kinds = [kind for kind, _, _ in calls[start:]]
        if not kinds or kinds[0] in ("PATCH", "CLEANUP") or {"SPAWN", "CANCEL"} & {*kinds}:
            return None
        handled = [spawn for entry in entries[start:] if entry.is_handled for spawn in entry.failed_spawns]
        is_divided = any(entry in entries[:start] for spawn in handled for entry in spawn.seen_failing_by)
        keeps_lost = any(entry.outcome == "RESULT_LOST" for entry in entries[:start])
        kept_signals = execution.family.received - {entry.signal for entry in entries[start:]}
        return None if is_divided or keeps_lost or (execution.has_new_payload and kept_signals) else start

    def _forget_signals(self, execution: Execution, start: int | None) -> None:
        """Forgets the signals of the waits from this position on, and those that were sent for the old payload."""
        family = execution.family
        entries = [] if start is None else [*family.journal.values()][start:]
        returned = {entry.signal for entry in entries}
        family.received -= returned
        family.sent_again = {name: one for name, one in family.sent_again.items() if name not in returned}
        checks_payload = execution.has_new_payload or not family.journal
        for name in [*execution.signals]:
            is_outdated = execution.sent_for[name] != execution.next_payload
            if name in returned or (checks_payload and is_outdated):
                moves_up = not is_outdated and execution.signals.has_events(name, family.round)
                execution.replace_signal(name, execution.signals.queued[name].pop(0) if moves_up else None)

    def _forget_from(self, execution: Execution, start: int) -> None:
        family = execution.family
        calls = [*family.journal][start:]
        forgotten = [family.journal.pop(call) for call in calls]
        for kind, name, repeat in calls:
            if (before := family.journal.get((kind, name, repeat - 1))) and before.names_cleanup:
                before.outcome = "PENDING"
        if family.wait and family.wait.identity not in family.journal:
            family.wait = None
        for spawn in family.spawns.values():
            kept = [entry for entry in spawn.seen_failing_by if entry not in forgotten]
            if spawn.seen_failing_by and not kept:
                family.handled -= {*spawn.children}
            spawn.seen_failing_by = kept

    def _reopen(self, family: Family) -> None:
        """Prepares the journal for a replay that continues it."""
        for entry in family.journal.values():
            if entry.outcome == "TIMED_OUT" and not entry.is_handled:
                entry.outcome, entry.deadline_ms = "PENDING", None
