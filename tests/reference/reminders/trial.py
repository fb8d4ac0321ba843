"""Draws the steps of one seed, gives each to the application and to the model, and compares them after each wait."""

import logging
import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from tests.reference.reminders.application import Application
from tests.reference.reminders.model import Model
from tests.reference.reminders.timing import (
    DAY_MS,
    HOUR_MS,
    MINUTE_MS,
    Change,
    Cron,
    Days,
    Interval,
    Once,
    Release,
    Reminder,
    Timing,
    to_ms,
    to_time,
)

STEPS = 80
_NAMES = ("7/a", "7/b", "70/a", "8/a")
_PREFIXES = ("7/", "70/", "8/")
_ZONES = ("Europe/Berlin", "America/New_York", "UTC")
# Each is three days before a clock change in one of the zones.
_STARTS = [datetime(2027, month, day, tzinfo=UTC) for month, day in ((3, 11), (3, 25), (10, 28), (11, 4))]
# The odd milliseconds keep retries from coinciding with ticks.
_RELEASES = [Release(queue, *retry) for queue in ("mail", "push") for retry in ((2, 3_000_007), (4, 11_000_003))]


class Mismatch(Exception):
    """The product differs from the model, or from the database."""


@dataclass(frozen=True)
class Outcome:
    seed: int
    # The numbers of the steps that were made, and a line for each of their actions.
    steps: list[int]
    lines: list[str]
    attempts: int
    reached: set[str]
    # Empty if the product agrees with the model.
    fault: str

    def __str__(self) -> str:
        return "\n  ".join([f"seed {self.seed}: {self.fault or 'agrees'}", *self.lines])


def run(seed: int, steps: Iterable[int] = range(STEPS)) -> Outcome:
    """Each step has a random generator of its own, so omitting one changes the others little."""
    made, fault = [], ""
    with ExitStack() as stack:
        stack.callback(logging.disable, logging.root.manager.disable)
        logging.disable(logging.ERROR)
        trial = _Trial(stack, seed)
        try:
            for number in steps:
                made.append(number)
                trial.step(random.Random(f"{seed} {number}"))
            trial.finish()
        except Mismatch as error:
            fault = str(error)
    return Outcome(seed, made, trial.lines, trial.attempts, trial.model.reached, fault)


def shrink(outcome: Outcome) -> Outcome:
    """Omits the steps without which the seed still fails."""
    for number in outcome.steps[::-1]:
        if number in outcome.steps and (fewer := run(outcome.seed, [n for n in outcome.steps if n != number])).fault:
            outcome = fewer
    return outcome


class _Trial:
    def __init__(self, stack: ExitStack, seed: int) -> None:
        self._rng = rng = random.Random(seed)
        self._first_day = (start := rng.choice(_STARTS)).date()
        self._names = _NAMES[: rng.randint(1, len(_NAMES))]
        self._kinds = rng.sample((Cron, Days, Interval, Once), rng.randint(1, 4))
        self._relay_chance = rng.choice((1.0, 0.8, 0.4))
        self.model = Model(to_ms(start) + rng.randrange(HOUR_MS))
        self._app = Application(stack, self.model.now_ms, _RELEASES[0])
        # The committed changes that wait in the outbox, each with its release and its time.
        self._waiting: list[tuple[Change, Release, int]] = []
        # By name: the timing before the last edit, to which a user may return.
        self._earlier: dict[str, Timing] = {}
        self.lines: list[str] = []
        self.attempts = 0

    def step(self, rng: random.Random) -> None:
        self._rng = rng
        actions: Sequence[Callable[[], None]] = (self._edit, self._wait, self._deploy, self._reconcile, self._repeat)
        rng.choices(actions, (12, 9, 1, 1, 1))[0]()
        if rng.random() < self._relay_chance:
            self._relay()

    def finish(self) -> None:
        """Lets the last changes take effect. After the removal of all rows, nothing may run or remain."""
        self._relay()
        self._advance(DAY_MS)
        self._commit([Change(prefix, removes=True) for prefix in _PREFIXES])
        self._relay()
        self._advance(DAY_MS)
        _compare("dead letters", [self._app.dead_letters()], [0])

    def _edit(self) -> None:
        changes = [self._draw_change() for _ in range(self._rng.choice((1, 1, 1, 2, 3)))]
        # A handler changes only the date of the committed row, so its save has a transaction of its own.
        changes = [one for one in changes if one.author][:1] or changes
        if self._rng.random() < 0.12:
            self._note(f"roll back {changes}")
            self._app.transact(changes, commits=False)
            self.model.reached.add("rollback")
        else:
            self._commit(changes)

    def _wait(self) -> None:
        self._advance(self._rng.randrange(MINUTE_MS, self._rng.choice((HOUR_MS, 8 * HOUR_MS, 30 * HOUR_MS))))

    def _deploy(self) -> None:
        self._app.deploy(release := self._rng.choice(_RELEASES))
        self._note(f"deploy {release}")
        if self._rng.random() < 0.8:
            self._note("refresh")
            self._app.refresh()
            self.model.refresh(release)
            self.model.reached.add("refresh")

    def _reconcile(self) -> None:
        self._commit([Change(name, *row) for name, row in self._app.rows().items()])

    def _repeat(self) -> None:
        """Delivers the outbox twice, with a wait in between."""
        self._edit()
        self._deliver_to_model()
        if rows := self._app.relay():
            self._wait()
            self._note("relay the same rows again")
            self._app.put_back(rows)
            self._app.relay()
            self._advance(0)
            self.model.reached.add("repeat")

    def _commit(self, changes: list[Change]) -> None:
        self._note(f"commit {changes}")
        self._app.transact(changes, commits=True)
        self._waiting += [(change, self._app.release, self.model.now_ms) for change in changes]

    def _relay(self) -> None:
        if self._waiting:
            self._deliver_to_model()
            self._app.relay()
            self._advance(0)

    def _deliver_to_model(self) -> None:
        if self._waiting:
            self._note("relay")
        while self._waiting:
            self.model.deliver(*self._waiting.pop(0))

    def _advance(self, duration_ms: int) -> None:
        until_ms = self.model.now_ms + duration_ms
        if duration_ms:
            self._note(f"wait until {to_time(until_ms):%m-%d %H:%M:%S} ({until_ms})")
        attempts = self._app.advance(until_ms)
        self.attempts += len(attempts)
        _compare("attempts", attempts, self.model.advance(until_ms))
        prefix = self._rng.choice(("", "", "", "7", "7/"))
        listing = self._app.listing(prefix)
        _compare("listing", listing, [one for one in self.model.listing() if one.name.startswith(prefix)])
        if not (self._waiting or prefix):
            rows = [(name, reminder.text, paused) for name, (reminder, paused) in self._app.rows().items()]
            _compare("rows", [(one.name, one.text, one.paused) for one in listing], rows)

    def _note(self, text: str) -> None:
        self.lines.append(f"{to_time(self.model.now_ms):%m-%d %H:%M:%S} {text}")

    def _draw_change(self) -> Change:
        rng = self._rng
        name, chance = rng.choice(self._names), rng.random()
        if chance < 0.1:
            return Change(name if chance < 0.06 else rng.choice(_PREFIXES), removes=True)
        if chance < 0.3:
            return Change(name, paused=chance < 0.19)
        paused = rng.choice((None, None, None, False, False, True))
        if (row := self._app.rows().get(name)) is None:
            return Change(name, self._draw_reminder(), paused)
        old, new = row[0], self._draw_reminder()
        if isinstance(old.timing, Once) and (authors := [*self._app.authors.get(name, ())]) and chance > 0.7:
            # The handler of a recent attempt saves the next date of a chain.
            author = rng.choice(sorted(authors, key=lambda one: one[::-1])[-2:])
            return Change(name, replace(old, timing=Once(author[0] + rng.choice((1, 5)) * HOUR_MS)), author=author)
        edited = rng.choice(
            (
                old,
                new,
                replace(old, text=new.text, failures=new.failures),
                replace(old, timing=new.timing),
                replace(old, timing=self._earlier.get(name, old.timing)),
                replace(old, timing=self._in_another_zone(old.timing)),
                replace(old, max_runs=new.max_runs),
                replace(old, own_queue=new.own_queue, allows_overlap=new.allows_overlap),
            )
        )
        if edited.timing != old.timing:
            self._earlier[name] = old.timing
        # The manual does not say which policy applies to a resume that changes it.
        return Change(name, edited, None if paused is False and edited.catch_up != old.catch_up else paused)

    def _draw_reminder(self) -> Reminder:
        rng = self._rng
        return Reminder(
            self._draw_timing(),
            text=f"text {rng.randrange(1_000)}",
            failures=rng.choice((0, 0, 1, 3, 9)),
            max_runs=rng.choice((0, 0, 1, 2, 3)),
            catch_up=rng.choice(("", "", "", "LATEST", "ALL", "NONE")),
            allows_overlap=rng.random() < 0.3,
            own_queue=rng.choice(("", "", "own")),
        )

    def _draw_timing(self) -> Timing:
        rng, now_ms = self._rng, self.model.now_ms
        kind, zone, minute = rng.choice(self._kinds), rng.choice(_ZONES), rng.choice((0, 30))
        if kind is Cron:
            return Cron(rng.choice(((8,), (2,), (1, 9, 20), (2, 8, 14, 21))), minute, zone)
        if kind is Days:
            return Days(rng.randint(1, 3), self._first_day, rng.choice((1, 2, 9)), minute, zone)
        if kind is Interval:
            every_ms = rng.choice((3, 7, 24)) * HOUR_MS
            return Interval(every_ms, rng.choice((None, now_ms + rng.randrange(-2 * every_ms, 2 * every_ms))))
        return Once(now_ms + rng.choice((-1, 1, 1)) * rng.randrange(1, 12 * HOUR_MS))

    def _in_another_zone(self, timing: Timing) -> Timing:
        return replace(timing, zone=self._rng.choice(_ZONES)) if isinstance(timing, Cron | Days) else timing


def _compare(what: str, found: Sequence[object], expected: Sequence[object]) -> None:
    if found != expected:
        extra, missing = [one for one in found if one not in expected], [one for one in expected if one not in found]
        detail = f"unexpected {extra}, missing {missing}" if extra or missing else f"{found}, not {expected}"
        raise Mismatch(f"{what}: {detail}")
