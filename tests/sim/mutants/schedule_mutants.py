"""Mutants of dependencies, calendars, jitter, request ids and retention. See `general_mutants.py` for Mutant."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from unittest import mock

from raftsched.api.schedules import calendar_service
from raftsched.dispatch.fire_ahead import FireAhead
from raftsched.model.retention import RetentionSettings
from raftsched.model.tick_search import TickSearch
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import restamp, update
from raftsched.state.context import ApplyContext
from raftsched.state.memory import profiles, tick_versions
from raftsched.state.memory.sweep_marks import SweepMarks
from raftsched.state.rules.dependencies import instances
from raftsched.state.rules.due_index import due
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.requests import request_ids
from raftsched.state.rules.retention import expired_executions
from raftsched.store import keys, rows
from raftsched.store.jobs.dependency_rows import Work
from tests.sim.mutants.general_mutants import Mutant

_notify = instances.notify
_scan = FireAhead.scan


def _outcome_key(downstream: bytes, work: Work) -> bytes:
    return downstream + keys.pack_id(work.instance) + keys.pack_id(work.job)


def _notify_twice(context: ApplyContext, downstream: bytes, work: Work) -> instances.Progress:
    """Replaces `instances.notify`, and counts each upstream outcome twice."""
    steps, seen_ms = _notify(context, downstream, work)
    known = context.writer.get(context.tables.waits, _outcome_key(downstream, work))
    if known is not None:
        context.writer.delete(context.tables.waits, _outcome_key(downstream, work))
        steps += _notify(context, downstream, work)[0]
    return steps, seen_ms


def _notify_once(context: ApplyContext, downstream: bytes, work: Work) -> instances.Progress:
    """Replaces `instances.notify`, and ignores every outcome of an upstream after its first."""
    if context.writer.get(context.tables.waits, _outcome_key(downstream, work)) is not None:
        return 1, 0
    return _notify(context, downstream, work)


def _is_terminal(row: bytes) -> bool:
    return ExecutionState(row[rows.EXECUTION_STATUS]) in IS_TERMINAL


def _never_look_back(_search: TickSearch, after_s: int) -> int:
    return after_s


def _begin_of_window(_job_id: int, _window_ms: int, early_ms: int = 0) -> int:
    return -early_ms


def _processed_until_now(context: ApplyContext, _job: bytes, _row: bytes) -> int:
    return context.now_ms


_take_named = due.take_named


def _take_named_early(context: ApplyContext, column: bytes) -> object:
    with mock.patch.object(context, "now_ms", context.now_ms + 1_000):
        return _take_named(context, column)


def _scan_early(ahead: FireAhead, shards: Sequence[int], now_ms: int, *, fire_runs: bool) -> list[bytes]:
    return _scan(ahead, shards, now_ms + 300, fire_runs=fire_runs)


@contextmanager
def _ahead_too_early() -> Iterator[None]:
    """Fires jobs ahead of a backlog before they are due, as a node with a fast clock would propose."""
    with (
        mock.patch.object(FireAhead, "scan", _scan_early),
        mock.patch.object(due, "take_named", _take_named_early),
    ):
        yield


@contextmanager
def _forgetting_requests() -> Iterator[None]:
    with (
        mock.patch.object(request_ids, "was_applied", return_value=False),
        mock.patch.object(calendar_service, "was_applied", return_value=False),
    ):
        yield


def _patched(target: Any, name: str, *faulty: Any) -> Any:
    return lambda: mock.patch.object(target, name, *faulty)


SCHEDULE_MUTANTS = (
    Mutant(
        "counts an upstream twice",
        "the check for a counted upstream removed",
        _patched(instances, "notify", _notify_twice),
        ("was not met by", "though each upstream counts once", "still waits, and all of"),
        (),
        client_pause_s=(0.05, 0.4),
        fault_s=12.0,
        favoured=("_create_dependent",),
    ),
    Mutant(
        "never revives",
        "a replay is propagated to downstreams",
        _patched(instances, "notify", _notify_once),
        ("is or can be met by", "no completed run and no expected skip"),
        (),
        client_pause_s=(0.05, 0.4),
        fault_s=12.0,
        favoured=("_create_revivable", "_replay"),
    ),
    Mutant(
        "waits for ticks that are gone",
        "jobs move to the new ticks of a changed calendar",
        _patched(restamp, "_restamp"),
        "which is no tick of its schedule",
        (),
        client_pause_s=(0.05, 0.3),
        fault_s=15.0,
        favoured=("_create", "_change_calendar"),
        first_seed=6,
    ),
    Mutant(
        "deletes calendars in use",
        "the check whether a calendar is in use removed",
        lambda: mock.patch.object(tick_versions.TickTableVersions, "is_calendar_used", return_value=False),
        ("which is not there", "there is no calendar"),
        (),
        client_pause_s=(0.02, 0.1),
        fault_s=30.0,
        first_seed=2,
    ),
    Mutant(
        "keeps ticks that are gone",
        "ticks are recomputed when a calendar changes",
        _patched(tick_versions.TickTableVersions, "calendar_changed"),
        "ticks for calendar version",
        (),
        client_pause_s=(0.05, 0.3),
        fault_s=5.0,
        favoured=("_create", "_change_calendar"),
    ),
    Mutant(
        "moves nothing to today",
        "the search for ticks that moved from earlier days removed",
        _patched(TickSearch, "look_back_s", _never_look_back),
        ("disagrees with its calendars", "no completed run and no expected skip"),
        (),
        client_pause_s=(0.02, 0.1),
        fault_s=8.0,
        favoured=("_create_batch", "_change_calendar"),
        first_seed=18,
    ),
    Mutant(
        "applies late duplicates",
        "the request id of a change forgotten",
        _forgetting_requests,
        "was carried out twice",
        (),
        client_pause_s=(0.05, 0.3),
        fault_s=12.0,
        favoured=("_pause", "_resume", "_send_late_copy"),
    ),
    Mutant(
        "applies late duplicates to calendars and limits",
        "the request id of a change of calendars and limits forgotten",
        _forgetting_requests,
        ("about calendar/", "about limit/"),
        (),
        client_pause_s=(0.05, 0.3),
        fault_s=12.0,
        favoured=("_create", "_change_calendar", "_delete_calendar", "_put_limit", "_send_late_copy"),
    ),
    Mutant(
        "removes dead letters",
        "retention's check whether a dead letter was replayed removed",
        _patched(expired_executions, "is_finished", _is_terminal),
        "waits for its replay, and was removed",
        (),
        fault_s=30.0,
        retention=RetentionSettings(age_ms=1_000),
    ),
    Mutant(
        "fires at the start of its jitter window",
        "a job with a jitter around its times fires before it is due",
        _patched(profiles, "job_jitter_ms", _begin_of_window),
        "because of its jitter",
        (),
        client_pause_s=(0.05, 0.4),
        fault_s=12.0,
        favoured=("_create_batch",),
    ),
    Mutant(
        "runs again when changed",
        "a job that has run early for a scheduled time is changed before that time",
        _patched(update, "processed_until_ms", _processed_until_now),
        ("has several executions for", "a run of an occurrence that was recorded as skipped"),
        (),
        client_pause_s=(0.02, 0.1),
        fault_s=15.0,
        favoured=("_create", "_update", "_update"),
    ),
    Mutant(
        "fires ahead too early",
        "the due time's check of what is fired ahead of a backlog removed",
        _ahead_too_early,
        # A retry can also be fired before its due time.
        ("ms early", "had to wait until"),
        (),
        client_pause_s=(0.1, 1.0),
        fault_s=12.0,
        favoured=("_create_burst",),
        has_bursts=True,
        first_seed=2,
    ),
    Mutant(
        "sweeps a profile in use",
        "interning notifies a running sweep",
        _patched(SweepMarks, "keep_profiles", lambda _marks, _numbers: None),
        ("unknown profile", "there is no profile", "profiles in use were removed", "is missing", "the table profiles"),
        (),
        client_pause_s=(0.05, 0.3),
        fault_s=25.0,
        retention=RetentionSettings(age_ms=3_000),
        favoured=("_create", "_create_batch"),
        sweeps_always=True,
    ),
)
