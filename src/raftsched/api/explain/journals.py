"""Explains what an execution's journal shows: a warning, a signal that came too late, and what a replay would do."""

import re
from shlex import quote

from raftsched.api.explain.context import ExplainContext, make_explanation
from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.model.phrases import NOT_UNDONE
from raftsched.model.transitions import ExecutionState
from raftsched.state.queries.executions import ExecutionRecord, attempts_of
from raftsched.state.queries.journal import warning_of
from raftsched.state.queries.replay_preview import preview_plain_replay
from raftsched.store.executions import families, journals, signal_rows
from raftsched.v1.child_pb2 import JOURNAL_OUTCOME_TIMED_OUT, JournalEntry, PreviewReplayResponse
from raftsched.v1.explain_pb2 import Explanation

_MISMATCH_CLASS = "raftsched.JournalMismatch"
# The reason of every SDK's snooze after a claim of a step that was not granted; see rules/children/steps.py.
_BUSY_STEP = re.compile(r"has claimed the key .[0-9]+@[0-9]+/step/")
# How many of the newest entries are searched for a wait that has missed its signal.
_RECENT_ENTRIES = 200
_RECENT_BYTES = 16 * 1024 * 1024
_AFRESH = "replay it afresh (`--afresh`), which repeats all its steps and children"


def explain_journal(ctx: ExplainContext, record: ExecutionRecord, subject: str) -> list[Explanation]:
    """Returns the further facts that follow the explanation of the execution's state."""
    if (journal := journals.of_execution(ctx.view, record.id)) is None:
        return []
    found, command = [], f"execution journal {record.id}"
    if warning := warning_of(ctx.view, journal):
        summary = f"{subject} may have lost or repeated work: {warning}"
        remedy = "check its effects and correct the handler"
        remedy += "; a strict handler would have failed instead" if journal.warning_token else ""
        found.append(make_explanation("JOURNAL_WARNING", summary, remedy, command))
    is_snoozed = record.row.status == ExecutionState.SNOOZED
    if is_snoozed and any(_BUSY_STEP.search(one.error) for one in attempts_of(ctx.view, record)[-1:]):
        summary = f"{subject} has a step that has begun with its own idempotency key, which its last worker cannot use"
        found.append(make_explanation("JOURNAL_WARNING", summary, "upgrade the workers of its queue", command))
    if not journal.is_replayed and (name := _late_signal(ctx, journal)):
        summary = f'the signal "{name}" reached {subject} after the wait for it had timed out'
        remedy = (
            "the handler went on without it, and keeps to that path in retries and replays; check what is left to do"
        )
        if record.row.status == ExecutionState.SNOOZED and not record.waiting:
            remedy += ". A snooze does not repeat that wait, so make the handler wait again, in a loop"
        found.append(make_explanation("SIGNAL_TOO_LATE", summary, remedy, command))
    return found


def _late_signal(ctx: ExplainContext, journal: StoredJournal) -> str:
    """Returns the name of a signal that has come, although the last wait for it is a handled timeout; or ""."""
    if (family := families.of_execution(ctx.view, journal.execution)) is None:
        return ""
    last_waits: dict[str, JournalEntry] = {}
    read_bytes = 0
    for position in range(journal.length)[::-1][:_RECENT_ENTRIES]:
        entry = journals.get(ctx.view, journal.id, position).entry
        last_waits = dict.fromkeys(entry.signals, entry) | last_waits
        if (read_bytes := read_bytes + len(entry.value)) > _RECENT_BYTES:
            break
    missed = (name for name, wait in last_waits.items() if wait.outcome == JOURNAL_OUTCOME_TIMED_OUT and wait.handled)
    return next((name for name in missed if signal_rows.find(ctx.view, family.job, family, name)), "")


def flow_advice(ctx: ExplainContext, record: ExecutionRecord, error_class: str) -> tuple[str, str] | None:
    """Returns the remedy and the command for a replayable dead letter, if its journal or its children decide them.

    The rules that this describes are in state/rules/children/replaying.py.
    """
    journal, replay = journals.of_execution(ctx.view, record.id), f"dead-letter replay {record.id}"
    preview = preview_plain_replay(ctx.view, record, journal) if journal else PreviewReplayResponse()
    if preview.is_refused:
        choice = f"--from {quote(preview.suggested_entry)}" if preview.suggested_entry else "--afresh --dry-run"
        return preview.warning, f"{replay} {'--continue' if preview.can_keep_journal else choice}"
    if error_class == _MISMATCH_CLASS:
        remedy = (
            "the handler took another path than in its earlier runs; roll its code back, guard the change with "
            f"`patched`, or put what varies into a step, and then replay it. Or {_AFRESH}"
        )
        return remedy, f"execution journal {record.id}"
    if preview.warning:
        return _advice_on_start(record.id, preview)
    if record.children and record.children.failed:
        return _advice_on_children(ctx, record, journal)
    unhandled = [one.entry.outcome for one in journals.unhandled(ctx.view, journal.id)] if journal else []
    if JOURNAL_OUTCOME_TIMED_OUT in unhandled:
        return "a replay continues at the wait that timed out, with a new timeout", replay
    return None


def _advice_on_start(execution: int, preview: PreviewReplayResponse) -> tuple[str, str]:
    if not preview.suggested_entry:
        return f"{preview.warning}. To make that call again, {_AFRESH}", f"execution journal {execution}"
    remedy = (
        "To make that call again, begin the replay there; the command first lists the finished steps that it repeats"
    )
    command = f"dead-letter replay {execution} --from {quote(preview.suggested_entry)}"
    return f"{preview.warning}. {remedy}. {NOT_UNDONE}", command


def _advice_on_children(ctx: ExplainContext, record: ExecutionRecord, journal: StoredJournal | None) -> tuple[str, str]:
    def handled_failures(spawn: families.Spawn) -> int:
        spawned = journals.find_spawn(ctx.view, journal.id, spawn.key) if journal else None
        return spawned.handled_failures if spawned else 0

    family = families.of_execution(ctx.view, record.id)
    spawns = families.spawns(ctx.view, family.id) if family else []
    tree = f"execution tree {record.id} --failed"
    if any(spawn.failed and not spawn.cancelled and spawn.failed > handled_failures(spawn) for spawn in spawns):
        remedy = "see which children failed and fix the cause; replaying this parent also replays their dead letters"
        remedy += ", but no child that was cancelled or discarded, or whose failure it has handled"
        return f"{remedy}. First replay by its id any child with a changed payload or a lost result", tree
    remedy = "fix the cause and replay it; its failed children stay failed, because it has cancelled or handled them"
    return f"{remedy}. Or {_AFRESH}", f"execution journal {record.id}" if record.journal else tree
