"""Predicts the attempts and the listing of named schedules, by the rules of the manual."""

from dataclasses import dataclass, field, replace
from typing import NamedTuple

from raftsched.model.limits import CATCH_UP_NONE_WINDOW_MS, MISSED_AFTER_MS
from tests.reference.reminders.timing import Change, Days, Interval, Once, Release, Reminder, Timing, local_ms


class Attempt(NamedTuple):
    time_ms: int
    name: str
    text: str
    queue: str
    number: int


class Listed(NamedTuple):
    name: str
    paused: bool
    next_ms: int | None
    text: str
    queue: str
    max_attempts: int


@dataclass(eq=False)
class _Run:
    """An unfinished execution. It keeps the arguments and the retry policy with which it fired.

    It follows its schedule to a new queue.
    """

    reminder: Reminder
    release: Release
    tick_ms: int
    due_ms: int
    attempts: int = 0


@dataclass
class _Schedule:
    reminder: Reminder
    release: Release
    # The reminder's timing, but an interval always has the start that gives it its phase.
    timing: Timing
    # None once the schedule has finished. It lies in the past if a pause has begun before it.
    next_ms: int | None
    paused: bool
    # The ticks that have run in this course, and whether a limit was ever set. Only then are they counted.
    counted: int = 0
    had_limit: bool = False
    # Whether the single date has fired. Its run may have been cancelled since.
    has_fired: bool = False
    # Whether `next_ms` was missed, and waits for the unfinished run.
    waits_its_turn: bool = False
    # The latest date or tick whose run has succeeded, or has failed for good.
    ran_ms: int = 0
    runs: list[_Run] = field(default_factory=list)
    # Every run that has had an attempt, by the values of `Change.author`.
    authors: dict[tuple[int, int], _Run] = field(default_factory=dict)

    @property
    def queue(self) -> str:
        return self.reminder.own_queue or self.release.queue


class Model:
    """The schedules that the cluster must have at `now_ms`. `reached` names the rare cases that have occurred."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.reached: set[str] = set()
        self._schedules: dict[str, _Schedule] = {}
        # The name and the `Change.author` of each attempt whose schedule has been removed.
        self._removed: set[tuple[str, tuple[int, int] | None]] = set()

    def deliver(self, change: Change, release: Release, written_ms: int) -> None:
        """Applies a change that this release has committed at `written_ms`."""
        if change.removes:
            for name in [*filter(change.covers, self._schedules)]:
                self._removed |= {(name, author) for author in self._schedules[name].authors}
                if self._schedules.pop(name).runs:
                    self.reached.add("removed with a retry")
            return
        schedule = self._schedules.get(change.name)
        if (change.name, change.author) in self._removed and not (schedule and _author(schedule, change)):
            self.reached.add("save by a removed run")
            return
        if schedule is None:
            if change.reminder is None:
                return
            timing = self._with_phase(change.reminder.timing, None)
            schedule = _Schedule(change.reminder, release, timing, self._first_ms(timing), bool(change.paused))
            schedule.had_limit = _has_limit(change.reminder)
            self._schedules[change.name] = schedule
        elif _is_outdated(schedule, change):
            self.reached.add("outdated save")
        else:
            if change.paused is not None:
                self._set_paused(schedule, change.reminder or schedule.reminder, paused=change.paused)
            if change.reminder is not None:
                self._save(schedule, change.reminder, release, written_ms, _author(schedule, change))
        self._fire(schedule)

    def refresh(self, release: Release) -> None:
        for schedule in self._schedules.values():
            schedule.release = release

    def advance(self, until_ms: int) -> list[Attempt]:
        """Returns the attempts up to that time, in order."""
        attempts = []
        for name, schedule in self._schedules.items():
            now_ms = self.now_ms
            while (due_ms := min(_due_times(schedule), default=until_ms + 1)) <= until_ms:
                self._fire(schedule, now_ms := max(due_ms, now_ms))
                attempts += [_attempt(name, schedule, run) for run in schedule.runs[:] if run.due_ms <= due_ms]
        self.now_ms = until_ms
        return sorted(attempts)

    def listing(self) -> list[Listed]:
        return [
            Listed(
                name,
                one.paused,
                None if one.paused else one.next_ms,
                one.reminder.text,
                one.queue,
                one.release.max_attempts,
            )
            for name, one in sorted(self._schedules.items())
        ]

    def _set_paused(self, schedule: _Schedule, saved: Reminder, *, paused: bool) -> None:
        """The row that is `saved` says whether to catch up, except that a stored series with ALL always does."""
        timing, policy = schedule.timing, schedule.reminder.catch_up
        catches_up = saved.catch_up in ("LATEST", "ALL") or (policy == "ALL" and not isinstance(timing, Once))
        resumes, schedule.paused = schedule.paused and not paused, paused
        if paused and schedule.runs and not catches_up:
            schedule.runs.clear()
            self.reached.add("paused with a retry")
        if not resumes or schedule.next_ms is None or schedule.next_ms > self.now_ms:
            return
        self.reached.add("caught up" if catches_up else "skipped by a resume")
        if not catches_up or (policy == "NONE" and not isinstance(timing, Once)):
            schedule.next_ms = None if isinstance(timing, Once) else timing.after(self.now_ms)
        elif policy != "ALL" and not isinstance(timing, Once):
            while (later_ms := timing.after(schedule.next_ms)) <= self.now_ms:
                schedule.next_ms = later_ms

    def _save(
        self, schedule: _Schedule, reminder: Reminder, release: Release, written_ms: int, author: _Run | None
    ) -> None:
        old, new = schedule.timing, self._with_phase(reminder.timing, schedule)
        is_finished, before = schedule.next_ms is None, schedule.reminder
        is_stale = isinstance(new, Once) and new.at_ms <= _last_run_ms(schedule)
        if schedule.has_fired and new != old and not is_stale:
            schedule.runs = [run for run in schedule.runs if run.attempts]
        # The missed ticks that a resume catches up on belong to the old timing.
        if new != old and not (isinstance(old, Once) and isinstance(new, Once)):
            self._fire(schedule)
        schedule.reminder, schedule.release, schedule.timing = reminder, release, new
        schedule.has_fired &= new == old
        schedule.had_limit |= _has_limit(reminder)
        if isinstance(new, Once):
            if new != old:
                schedule.next_ms = None if is_stale else new.at_ms
                is_late = schedule.ran_ms and new.at_ms < written_ms
                self.reached.add("stale date" if is_stale else "late date" if is_late else "new date")
            if new != old and isinstance(old, Once) and is_finished and not is_stale:
                for run in [run for run in schedule.runs if run.tick_ms >= old.at_ms]:
                    self.reached.add("author's retry" if run is author else "postponed retry")
                    if run is not author:
                        schedule.runs.remove(run)
            return
        if is_finished and _has_new_start(before.timing, reminder.timing, written_ms):
            schedule.counted = 0
            self.reached.add("new course")
        has_runs_left = not 0 < reminder.max_runs <= schedule.counted
        if is_finished and schedule.counted and (new != old or has_runs_left):
            self.reached.add("continued" if has_runs_left else "edited while finished")
        if is_finished or new != old or not has_runs_left:
            schedule.next_ms = new.after(self.now_ms) if has_runs_left else None

    def _with_phase(self, timing: Timing, schedule: _Schedule | None) -> Timing:
        """An interval without a start keeps the phase of an equal one, unless that has yet to begin."""
        if not isinstance(timing, Interval) or timing.start_ms is not None:
            return timing
        first_ms = self.now_ms + timing.every_ms
        if schedule and isinstance(old := schedule.timing, Interval) and old.every_ms == timing.every_ms:
            return old if old.after(self.now_ms) <= first_ms else replace(timing, start_ms=first_ms)
        return replace(timing, start_ms=first_ms)

    def _first_ms(self, timing: Timing) -> int:
        return timing.at_ms if isinstance(timing, Once) else timing.after(self.now_ms)

    def _fire(self, schedule: _Schedule, now_ms: int = 0) -> None:
        now_ms, timing, reminder = now_ms or self.now_ms, schedule.timing, schedule.reminder
        schedule.waits_its_turn = False
        while not schedule.paused and schedule.next_ms is not None and schedule.next_ms <= now_ms:
            tick_ms = schedule.next_ms
            if isinstance(timing, Once):
                schedule.next_ms, schedule.has_fired = None, True
            else:
                overlaps = schedule.runs and not reminder.allows_overlap
                if overlaps and reminder.catch_up == "ALL" and now_ms - tick_ms > MISSED_AFTER_MS:
                    schedule.waits_its_turn = True
                    self.reached.add("in turn")
                    return
                schedule.next_ms = timing.after(schedule.next_ms)
                is_too_late = reminder.catch_up == "NONE" and now_ms - tick_ms > CATCH_UP_NONE_WINDOW_MS
                if reminder.catch_up != "ALL" and (schedule.next_ms <= now_ms or is_too_late):
                    continue
                if overlaps:
                    self.reached.add("overlap")
                    continue
                schedule.counted += schedule.had_limit
                if 0 < reminder.max_runs <= schedule.counted:
                    schedule.next_ms = None
            schedule.runs.append(_Run(reminder, schedule.release, tick_ms, now_ms))


def _due_times(schedule: _Schedule) -> list[int]:
    is_stopped = schedule.paused or (schedule.waits_its_turn and schedule.runs)
    ticks_ms = [] if is_stopped or schedule.next_ms is None else [schedule.next_ms]
    return [*ticks_ms, *(run.due_ms for run in schedule.runs)]


def _attempt(name: str, schedule: _Schedule, run: _Run) -> Attempt:
    run.attempts += 1
    schedule.authors[run.tick_ms, run.due_ms] = run
    attempt = Attempt(run.due_ms, name, run.reminder.text, schedule.queue, run.attempts)
    if run.attempts > run.reminder.failures or run.attempts == run.release.max_attempts:
        schedule.runs.remove(run)
        schedule.ran_ms = max(schedule.ran_ms, run.tick_ms)
    run.due_ms += run.release.backoff_ms
    return attempt


def _has_limit(reminder: Reminder) -> bool:
    return bool(reminder.max_runs) and not isinstance(reminder.timing, Once)


def _last_run_ms(schedule: _Schedule) -> int:
    return max([schedule.ran_ms, *(run.tick_ms for run in schedule.runs)])


def _author(schedule: _Schedule, change: Change) -> _Run | None:
    return schedule.authors.get(change.author) if change.author else None


def _is_outdated(schedule: _Schedule, change: Change) -> bool:
    """Whether an earlier run saves a following date, up to which the schedule has run since."""
    if not (change.reminder and (author := _author(schedule, change))):
        return False
    new = change.reminder.timing
    return isinstance(new, Once) and new != schedule.timing and author.tick_ms < new.at_ms <= _last_run_ms(schedule)


def _has_new_start(old: Timing, new: Timing, written_ms: int) -> bool:
    if isinstance(new, Days):
        is_same = isinstance(old, Days) and replace(old, days=new.days, zone=new.zone) == new
        return not is_same and local_ms(new.first, new.hour, new.minute, new.zone) > written_ms
    if isinstance(new, Interval) and new.start_ms is not None:
        return new.start_ms > written_ms and not (isinstance(old, Interval) and old.start_ms == new.start_ms)
    return False
