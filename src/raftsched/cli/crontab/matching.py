"""Decides which existing job belongs to which line of a crontab that may have been edited.

Lines have no ids, so a line is recognized by what it still shares with its job. `_PASSES` lists the evidence, strongest
first. Each pass groups the unmatched lines and jobs by a key, and pairs them within each group. A line that shares
neither its command, nor its program and schedule, nor its name with a job is a new line. Where several pairings are
equally likely, none is made, because a line must not inherit the pause or history of another line.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field

_DAY_MINUTES = 24 * 60
# Comparing each line of a group with each job is quadratic, so a larger group counts as ambiguous.
_MAX_COMPARISONS = 10_000
# A time is clearly the nearest if every other is more than this many times as far away.
_TIME_MARGIN = 3


@dataclass(frozen=True, slots=True)
class Traits:
    """What identifies a line, or the line from which a job was last imported."""

    # The name from the line's `# name:` comment, or "".
    given_name: str
    # For a job, its name without the host. For a line, the same as `given_name`.
    name: str
    command: str
    stdin: str
    program: str
    user: str | None
    # The cron expression, with any H or ~ still in it.
    schedule: str
    time_zone: str
    environment: frozenset[tuple[str, str]]

    @property
    def work(self) -> tuple[str, str]:
        return " ".join(self.command.split()), self.stdin

    @property
    def content(self) -> Hashable:
        return self.work, self.user, self.schedule, self.time_zone, self.environment


@dataclass
class Matching:
    """The result of `match`. Lines and jobs are given by their positions in its arguments."""

    # Maps a line to its job. No job occurs twice.
    jobs: dict[int, int] = field(default_factory=dict)
    # Groups of unmatched lines, each with the unmatched jobs that they may be edits of.
    ambiguous: list[tuple[list[int], list[int]]] = field(default_factory=list)


_Pool = dict[int, Traits]
_Pairs = Iterable[tuple[int, int]]
# Returns a false value for a line or job that the pass does not apply to.
_Key = Callable[[Traits], Hashable]


def _in_order(lines: _Pool, jobs: _Pool) -> _Pairs:
    return zip(lines, jobs, strict=False)


def _by_words(lines: _Pool, jobs: _Pool) -> _Pairs:
    """Pairs the lines and jobs that differ in the fewest words and variables."""

    def words(one: Traits) -> set[object]:
        return {*one.command.split(), *one.environment, (one.stdin,), (one.user,), (one.time_zone,)}

    of_lines, of_jobs = ({at: words(one) for at, one in pool.items()} for pool in (lines, jobs))
    return _nearest(lines, jobs, lambda line, job: len(of_lines[line] ^ of_jobs[job]), margin=1)


def _by_time(lines: _Pool, jobs: _Pool) -> _Pairs:
    """Pairs the lines and jobs of one command, whose schedules have changed.

    They are paired in order if the order of the file and the order of the times agree on that, as when 2:00 and 3:00
    become 4:00 and 5:00. Otherwise each line gets the job whose time is clearly the nearest.
    """
    of_lines, of_jobs = ({at: _time(one.schedule) for at, one in pool.items()} for pool in (lines, jobs))
    in_order = dict(_in_order(lines, jobs))
    by_time = zip(sorted(lines, key=of_lines.__getitem__), sorted(jobs, key=of_jobs.__getitem__), strict=False)
    if len(lines) == len(jobs) and in_order == dict(by_time):
        return in_order.items()

    def distance(line: int, job: int) -> int:
        (days, minute), (other_days, other_minute) = of_lines[line], of_jobs[job]
        minutes = abs(minute - other_minute) % _DAY_MINUTES
        return min(minutes, _DAY_MINUTES - minutes) + _DAY_MINUTES * (days != other_days)

    return _nearest(lines, jobs, distance, margin=_TIME_MARGIN)


def _time(schedule: str) -> tuple[list[str], int]:
    """Returns the fields for the days, and the first minute of the day that the schedule names."""
    fields = [*schedule.split(), "", ""]
    minute, hour = (int(found[0]) if (found := re.match("[0-9]{1,2}", one)) else 0 for one in fields[:2])
    return fields[2:], hour * 60 + minute


def _nearest(lines: _Pool, jobs: _Pool, distance: Callable[[int, int], int], *, margin: int) -> _Pairs:
    """Yields the pairs whose line and job are more than `margin` times as far from all others as from each other."""
    lines, jobs = dict(lines), dict(jobs)
    if len(lines) * len(jobs) <= _MAX_COMPARISONS:
        distances = {(line, job): distance(line, job) for line in lines for job in jobs}
        for (line, job), own in sorted(distances.items(), key=lambda item: item[1]):
            if line not in lines or job not in jobs:
                continue
            others = (distances[line, other] for other in jobs if other != job)
            rivals = (distances[other, job] for other in lines if other != line)
            if all(one > margin * own for one in others) and all(one > margin * own for one in rivals):
                del lines[line], jobs[job]
                yield line, job
    # Duplicate lines cannot be told apart, and need not be.
    if len({one.content for one in lines.values()}) == len({one.content for one in jobs.values()}) == 1:
        yield from _in_order(lines, jobs)


def _same_command(one: Traits) -> Hashable:
    return one.work, one.user


def _same_program_and_time(one: Traits) -> Hashable:
    return one.program and (one.program, one.user, one.schedule, one.given_name)


_Pass = tuple[_Key, Callable[[_Pool, _Pool], _Pairs]]
_PASSES: Sequence[_Pass] = (
    (lambda one: one.given_name, _in_order),
    (lambda one: one.name and (one.name, one.content), _in_order),
    (lambda one: (one.given_name, one.content), _in_order),
    (lambda one: one.content, _in_order),
    # The variables or the time zone have changed.
    (lambda one: (one.work, one.user, one.schedule), _by_words),
    # A new comment names an existing job.
    (lambda one: one.name, _in_order),
    # The time has changed, and in the second pass the variables too.
    (lambda one: (one.work, one.user, one.environment), _by_time),
    (_same_command, _by_time),
    # The user has changed.
    (lambda one: (one.work, one.schedule), _by_words),
    # The arguments or wrappers have changed.
    (_same_program_and_time, _by_words),
)


def match(lines: Sequence[Traits], jobs: Sequence[Traits]) -> Matching:
    """Matches the lines, in the order of the file, with the jobs, oldest first."""
    result, open_lines, open_jobs = Matching(), dict(enumerate(lines)), dict(enumerate(jobs))
    for key, pair in _PASSES:
        for some_lines, some_jobs in _groups(open_lines, open_jobs, key):
            for line, job in pair(some_lines, some_jobs):
                result.jobs[line] = job
                del open_lines[line], open_jobs[job]
    for key in (_same_command, _same_program_and_time):
        result.ambiguous += [([*some], [*rivals]) for some, rivals in _groups(open_lines, open_jobs, key)]
    return result


def _groups(lines: _Pool, jobs: _Pool, key: _Key) -> list[tuple[_Pool, _Pool]]:
    groups: dict[Hashable, tuple[_Pool, _Pool]] = defaultdict(lambda: ({}, {}))
    for side, pool in enumerate((lines, jobs) if lines and jobs else ()):
        for position, one in pool.items():
            if value := key(one):
                groups[value][side][position] = one
    return [group for group in groups.values() if all(group)]
