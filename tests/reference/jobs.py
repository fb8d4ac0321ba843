"""The jobs and executions of the reference model, and the facts that follow from their fields."""

from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from raftsched.client import JobSpec
from tests.reference.signals import Signals

MINUTE_MS = 60_000
# The key of the only occurrence of a job that runs once.
ONCE = 0
ENDS = {"SUCCEEDED": "succeeded", "DEAD_LETTER": "failed", "CANCELLED": "skipped"}
# The states of an execution in a wait, and of one whose handler has returned before its children ended.
SUSPENDED = ("SUSPENDED", "RETURNED")


def ms(value: datetime | timedelta) -> int:
    return round(1000 * (value.timestamp() if isinstance(value, datetime) else value.total_seconds()))


def moment(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms / 1000, UTC)


def has_schedule(spec: JobSpec) -> bool:
    """Whether the job ticks each minute: by an interval, or by a cron expression with its namespace's calendar."""
    return bool(spec.every or spec.cron)


def key_of(spec: JobSpec) -> tuple[str, str, str | None]:
    return spec.namespace, spec.handler, spec.key


@dataclass(eq=False)
class Backfill:
    id: int
    # The ticks that it has yet to fire, oldest first.
    ticks_ms: list[int]
    interval_ms: int
    # The time at which it next tries to fire.
    next_ms: int
    # RUNNING, DONE or CANCELLED.
    state: str = "RUNNING"
    span_ms: tuple[int, int] = (0, 0)


# The signal that a sleep waits for. Nobody can send it.
SLEEP = "raftsched.sleep"
# That of the pause before a step's next try, which a retry ends.
PAUSED_STEP = "charge"
PAUSE = f"{SLEEP}/{PAUSED_STEP}"
# The key of the spawn that has a cancelled flow's cleanups.
CLEANUPS = "raftsched.cleanup"


class Wait(NamedTuple):
    """The fields of CheckWaitRequest that describe a wait."""

    after_spawn: int = 0
    through_spawn: int = 0
    fail_fast: bool = False
    signal: str = ""
    repeat: int = 0
    other_signals: tuple[str, ...] = ()

    @property
    def signals(self) -> tuple[str, ...]:
        return (self.signal, *self.other_signals) if self.signal else ()

    @property
    def is_sleep(self) -> bool:
        return self.signal in (SLEEP, PAUSE)

    @property
    def identity(self) -> "Identity":
        return "WAIT", (self.through_spawn, self.fail_fast, self.signals), self.repeat


# A journal entry's type, its name or what it waits for, and its `repeat`.
Identity = tuple[str, object, int]


@dataclass(eq=False)
class Entry:
    """The outcome of a call in a journal."""

    # The name of a JournalOutcome.
    outcome: str
    # The `Execution.run` that has made the call last.
    run: tuple[int, int] | None = None
    is_handled: bool = False
    value: bytes = b""
    names_cleanup: bool = False
    # The remaining fields are for a wait. `states` are those of its children when it was evaluated last.
    deadline_ms: int | None = None
    signal: str = ""
    states: list[str] = field(default_factory=list)
    failed_spawns: list["Spawn"] = field(default_factory=list)


@dataclass(eq=False)
class Upload:
    token: int
    number: int
    specs: list[JobSpec]
    # For each child that has been sent, the time of its page. Its delay counts from then.
    sent_ms: list[int] = field(default_factory=list)

    @property
    def sent(self) -> int:
        return len(self.sent_ms)


@dataclass(eq=False)
class Spawn:
    number: int
    children: list["Job"] = field(default_factory=list)
    is_cancelled: bool = False
    # The waits that have ended while one of its children had failed.
    seen_failing_by: list[Entry] = field(default_factory=list)

    @property
    def failed(self) -> list["Job"]:
        return [child for child in self.children if child.state in ("DEAD_LETTER", "CANCELLED")]


@dataclass(eq=False)
class Family:
    """What an execution has done, spawned and waited for. A replay that continues takes it over."""

    journal: dict[Identity, Entry] = field(default_factory=dict)
    spawns: dict[str, Spawn] = field(default_factory=dict)
    is_cancelled: bool = False
    # The execution has sent a page, or has made a wait.
    has_begun: bool = False
    # It has made a wait, even if a replay has forgotten that.
    has_waited: bool = False
    # It has waited for children before its first spawn.
    waits_first: bool = False
    # The last wait that had the outcome SUSPEND.
    wait: Wait | None = None
    # The failed children that a wait has reported, and those of them that the handler has then gone past.
    shown: set["Job"] = field(default_factory=set)
    handled: set["Job"] = field(default_factory=set)
    signals: Signals = field(default_factory=Signals)
    # The payload for which each signal was sent, and the signals that waits have returned.
    sent_for: dict[str, str] = field(default_factory=dict)
    received: set[str] = field(default_factory=set)
    # Those of them that were sent again since a wait last returned them, with the arrival of the first repeat.
    sent_again: dict[str, int] = field(default_factory=dict)
    # By step: whether it has a key of its own, which is None after a renewal, and the number of renewals.
    step_keys: dict[object, tuple[bool | None, int]] = field(default_factory=dict)
    # The key that the cluster has given for each step and number of renewals.
    seen_keys: dict[tuple[str, int], str] = field(default_factory=dict)
    # Whether the cluster may have put a warning of its own into the journal.
    may_be_warned: bool = False
    # The cleanups by name, whether the flow has ever made such a call, and whether they wait for their start.
    cleanups: dict[str, JobSpec] = field(default_factory=dict)
    has_named: bool = False
    awaits_cleanups: bool = False
    # The dead letter whose family a fresh start has left for this one, if the flow has named a cleanup.
    left_by: list["Execution"] = field(default_factory=list)
    round: int = 0
    # The handler's number of calls, by run and cleanup.
    namings: Counter[tuple[tuple[int, int], str]] = field(default_factory=Counter)
    # The handler's side: its newest upload for each key, and the timeout that it gives each wait.
    uploads: dict[str, Upload] = field(default_factory=dict)
    timeouts_ms: dict[Identity, int | None] = field(default_factory=dict)

    @property
    def is_used(self) -> bool:
        """Whether the execution counts as a parent, which a cancel stops even while it runs."""
        return self.has_begun or bool(self.signals)

    @property
    def children(self) -> list["Job"]:
        return [child for spawn in self.spawns.values() for child in spawn.children]

    @property
    def unfinished(self) -> list["Job"]:
        return [child for child in self.children if child.state not in ENDS]

    @property
    def is_cleaning(self) -> bool:
        return self.awaits_cleanups or any(child.is_cleanup for child in self.unfinished)

    @property
    def unshown_failures(self) -> set["Job"]:
        return {child for one in self.spawns.values() if not one.is_cancelled for child in one.failed} - self.shown

    def calls_of(self, step: str) -> list[Entry]:
        return [entry for identity, entry in self.journal.items() if identity[:2] == ("STEP", step)]

    def covered(self, wait: Wait) -> list[Spawn]:
        return [] if wait.signal else [*self.spawns.values()][wait.after_spawn : self.resolved(wait).through_spawn]

    def resolved(self, wait: Wait) -> Wait:
        means_newest = not (wait.signal or wait.through_spawn or self.waits_first)
        return wait._replace(through_spawn=len(self.spawns)) if means_newest else wait


@dataclass(eq=False)
class Execution:
    job: "Job"
    time_ms: int
    payload: str
    # The payload came with a trigger, so a replay keeps it.
    has_own_payload: bool = False
    deadline_ms: int | None = None
    # The settings that it was fired with. A replay keeps them, except for the handler and the payload.
    spec: JobSpec | None = None
    # Whether its outcome may create an occurrence of a downstream. This is false for work that a replay causes.
    may_begin: bool = True
    # The time at which an upstream's outcome put it into the overlap queue.
    queued_ms: int = 0
    fired_ms: int = 0
    is_backfilled: bool = False
    # Its job's payload has changed since it fired.
    is_before_change: bool = False
    # A trigger has started it, or the dead letter that it replays.
    is_triggered: bool = False
    is_replay: bool = False
    # It is WAITING, and its job's overlap policy has no place for it yet.
    is_deferred: bool = False
    has_missed_deadline: bool = False
    # The id is learned from the cluster.
    id: int = 0
    # Its position among all executions, in the order of their starts.
    number: int = 0
    # WAITING (for a worker or a retry), RUNNING, one of SUSPENDED, or a key of ENDS.
    state: str = "WAITING"
    # The number of its leases, and of the failures that count towards `max_attempts`.
    attempts: int = 0
    failures: int = 0
    # Unlike `failures`, this outlasts a flow's progress.
    has_failed: bool = False
    # A stopping worker has released its last attempt.
    is_released: bool = False
    # Whether its latest retryable failure was under an open circuit breaker, and so counts as a release.
    is_spared: bool = False
    # The last reported progress, which the next attempt receives.
    progress: bytes | None = None
    is_cancel_requested: bool = False
    # If its worker has sent the retry as another job: when that is due.
    handed_over_until_ms: int | None = None
    # A dead letter that was replayed or discarded.
    is_resolved: bool = False
    is_removed: bool = False
    # For a child's dead letter: whether bulk replays skip it once its parent has been removed.
    stays_superseded: bool = False
    family: Family = field(default_factory=Family)
    # A wait under its newest lease had the outcome SUSPEND.
    must_suspend: bool = False
    # The last run that has sent a warning.
    warned_run: tuple[int, int] | None = None
    # A step's try has failed, and no step has succeeded and no other wait has begun since.
    has_failing_step: bool = False
    # How often it was suspended for the pause after such a try.
    pauses: int = 0

    @property
    def is_in_pause(self) -> bool:
        """Whether it is FAILED, because it is suspended between two tries of a step."""
        is_pausing = self.state == "SUSPENDED" and self.family.wait.signal == PAUSE
        return is_pausing and self.has_failing_step and bool(self.family.calls_of(PAUSED_STEP))

    @property
    def run(self) -> tuple[int, int]:
        """Identifies its newest lease."""
        return self.number, self.attempts

    @property
    def strict(self) -> bool | None:
        """Whether its handler is strict. None stands for a worker that ignores journals."""
        return (None, True, False, True, False)[self.job.id % 5]

    @property
    def is_open(self) -> bool:
        """Whether it is unfinished, or is a dead letter that is neither replayed nor discarded."""
        is_unresolved = self.state == "DEAD_LETTER" and not (self.is_resolved or self.job.is_gone)
        return is_unresolved or self.state not in ENDS

    @property
    def is_cut_off(self) -> bool:
        """Whether a cancel has reached its tree, or its job. A retired job keeps its dead letters."""
        return (
            (self.job.is_cancelled and not self.job.is_retired)
            or self.family.is_cancelled
            or self.job.is_spawn_cancelled
        )

    @property
    def refuses_replay(self) -> bool:
        job = self.job
        return self.is_cut_off or job.is_being_handled or (job.is_handled and job.is_needed and job.parent.strict)

    @property
    def signals(self) -> Signals:
        """The signals that were sent to it."""
        return self.family.signals if self.job.recurs or self.is_triggered else self.job.signals

    @property
    def sent_for(self) -> dict[str, str]:
        return self.family.sent_for if self.job.recurs or self.is_triggered else self.job.sent_for

    @property
    def next_payload(self) -> str:
        """The payload that its replay would get."""
        return self.payload if self.has_own_payload else self.job.spec.payload

    @property
    def has_new_payload(self) -> bool:
        return bool(self.family.journal) and self.next_payload != self.payload

    def needs_choice(self, *, keep_journal: bool = False, afresh: bool = False, **_others: bool) -> bool:
        """Whether its journal rules out a replay with these options."""
        has_lost = any(entry.outcome == "RESULT_LOST" for entry in self.family.journal.values())
        is_outdated = self.has_new_payload and (bool(self.family.received) or not keep_journal)
        return not afresh and (has_lost or is_outdated)

    @property
    def visible_signals(self) -> dict[str, bytes]:
        shared = {} if self.strict or not self.family.journal else self.job.shared_signals
        fitting = {name: value for name, (value, payload) in shared.items() if payload == self.payload}
        return self.signals | fitting | self.signals

    def replace_signal(self, name: str, following: tuple[bytes, int] | None) -> None:
        """Forgets a signal's value, also in the job's copy. `following` is the next value, with its arrival."""
        shared, payload = self.job.shared_signals, self.sent_for[name]
        if shared.get(name) == (self.signals[name], payload) and not (self.is_triggered and name in self.job.signals):
            del shared[name]
        if following is None:
            del self.signals[name]
            return
        self.signals.place(name, *following)
        if not (self.job.recurs or self.is_triggered):
            shared.place(name, (following[0], payload), following[1])


@dataclass(eq=False)
class Job:
    id: int
    spec: JobSpec
    upstreams: list["Job"]
    # The id of its workflow, and its step name.
    workflow: int = 0
    step: str = ""
    created_ms: int = 0
    # The sends that it stands for, if it has a job key.
    sends: int = 0
    # The next scheduled time, or None if the schedule has ended.
    next_ms: int | None = None
    fired: int = 0
    is_paused: bool = False
    # The job is COMPLETED, and a pause of the job, its workflow or its successor has stopped its `has_backlog` work.
    is_queue_paused: bool = False
    # The start and the end of its last pause.
    paused_ms: int = 0
    resumed_ms: int = 0
    is_cancelled: bool = False
    # Replaced or pruned: it finishes its work, and is then cancelled.
    is_retired: bool = False
    is_pruned: bool = False
    has_finished_retiring: bool = False
    # Whether retention has run while the job kept its history for only a second.
    lacks_history: bool = False
    # Deleted, or removed by retention.
    is_gone: bool = False
    is_deleted: bool = False
    # The recurring upstreams that will produce no further tick. The job is exhausted once this is true of all of them.
    exhausted_upstreams: set["Job"] = field(default_factory=set)
    is_exhausted: bool = False
    was_unmet: bool = False
    # The occurrences that its upstreams had ruled out when it was cancelled.
    failed_before_cancel: set[int] = field(default_factory=set)
    # The earlier jobs of its name. Their executions count for its overlap policy.
    predecessors: list["Job"] = field(default_factory=list)
    replaced_by: "Job | None" = None
    # For a workflow's step: the ticks up to this time may have run in the steps that it has replaced.
    inherited_until_ms: int = 0
    # The cancelled jobs that it has replaced, and that have an unfinished replay.
    replayed_predecessors: list["Job"] = field(default_factory=list)
    # Upstreams whose results retention had removed before this job was created.
    lost_results: list["Job"] = field(default_factory=list)
    executions: list[Execution] = field(default_factory=list)
    queued: list[Execution] = field(default_factory=list)
    # Its newest backfill.
    backfill: Backfill | None = None
    skipped: set[int] = field(default_factory=set)
    # By occurrence: each upstream's outcome, and whether the rule has "started" the job or is "unmet".
    outcomes: dict[int, dict["Job", str]] = field(default_factory=dict)
    decided: dict[int, str] = field(default_factory=dict)
    revived: set[int] = field(default_factory=set)
    # By occurrence and upstream: the number of the execution whose outcome counts. Only a newer execution overrides it.
    outcome_numbers: dict[tuple[int, "Job"], int] = field(default_factory=dict)
    # The manual leaves open which of several ticks starts first if one step makes them ready. These are the times that
    # the cluster has started in this step and the model has not, in the cluster's order.
    order: list[int] = field(default_factory=list)
    # The ticks that the cluster skipped because the overlap queue was full. The model handles them last in their step.
    overflow: set[int] = field(default_factory=set)
    # By occurrence: the upstreams that will not run for it, and whether each had ended permanently by then.
    absent: dict[int, dict["Job", bool]] = field(default_factory=dict)
    # The execution that has spawned it, or that execution's replay.
    parent: Execution | None = None
    signals: Signals = field(default_factory=Signals)
    sent_for: dict[str, str] = field(default_factory=dict)
    # The value of each signal to any run of a one-off, with that run's payload.
    shared_signals: Signals = field(default_factory=Signals)
    # The ended parents in its trees whose unfinished children count against its overlap policy.
    orphaned: list[Execution] = field(default_factory=list)

    def __repr__(self) -> str:
        return f"job {self.id} ({self.spec.namespace}/{self.step or self.spec.name or ''})"

    @property
    def recurs(self) -> bool:
        return has_schedule(self.spec) or any(upstream.recurs for upstream in self.upstreams)

    @property
    def successor(self) -> "Job | None":
        """The next existing job of this job's name, or of its step name if it is a step with a job name.

        Its downstreams outside its workflow get the outcomes of this job's last runs.
        """
        successor = None if self.is_gone else self.replaced_by
        while successor and successor.is_gone:
            successor = successor.replaced_by
        return successor

    @property
    def unfinished(self) -> list[Execution]:
        return [one for one in self.executions if one.state not in ENDS]

    @property
    def linked_predecessors(self) -> list["Job"]:
        """The jobs whose runs count for its overlap policy: retiring ones, and cancelled ones with a replay."""
        retiring = [job for job in self.predecessors if not job.has_finished_retiring]
        return [*retiring, *(job for job in self.replayed_predecessors if job not in retiring)]

    @property
    def overlapping(self) -> list[Execution]:
        return [one for job in (self, *self.linked_predecessors) for one in (*job.unfinished, *job.parents_of_orphans)]

    @property
    def limits_overlap(self) -> bool:
        return self.spec.overlap not in ("ALLOW", "UNSPECIFIED")

    @property
    def parents_of_orphans(self) -> list[Execution]:
        listed = self.orphaned if self.limits_overlap else ()
        return [one for one in listed if one.family.is_cleaning or (one.family.unfinished and not one.is_removed)]

    @property
    def is_backfilling(self) -> bool:
        return self.backfill is not None and self.backfill.state == "RUNNING"

    @property
    def has_backlog(self) -> bool:
        """Whether it has queued or backfilled ticks left to start, which outlast its schedule."""
        return bool(self.queued) or self.is_backfilling

    def forget_outdated_signals(self) -> None:
        """Call when a job that has not begun gets a new payload."""
        for name in [name for name in self.signals if self.sent_for[name] != self.spec.payload]:
            del self.signals[name]
            self.shared_signals.pop(name, None)

    def is_backfilled(self, time_ms: int) -> bool:
        """Whether a backfill has run the tick in this job or in a transitive upstream."""
        return any(
            one.is_backfilled and one.time_ms == time_ms and not one.is_removed for one in self.executions
        ) or any(one.is_backfilled(time_ms) for one in self.upstreams if not one.is_cancelled)

    @property
    def is_running(self) -> bool:
        return any(one.state == "RUNNING" for one in self.executions)

    @property
    def is_finished(self) -> bool:
        return (self.has_fired or self.state == "COMPLETED") and not (self.unfinished or self.has_backlog)

    @property
    def refuses_cancel(self) -> bool:
        """Whether a handler runs that is no parent."""
        return any(one.state == "RUNNING" and not one.family.is_used for one in self.executions)

    @property
    def ancestors(self) -> list[Execution]:
        parent = self.parent
        return [parent, *parent.job.ancestors] if parent and not (parent.is_removed or parent.job.is_gone) else []

    @property
    def is_cleanup(self) -> bool:
        return bool(self.parent and (spawn := self.parent.family.spawns.get(CLEANUPS)) and self in spawn.children)

    @property
    def is_of_cleanup(self) -> bool:
        """Whether it is a cleanup or descends from one."""
        return self.is_cleanup or any(one.job.is_cleanup for one in self.ancestors)

    @property
    def is_of_unfinished_cleanup(self) -> bool:
        lineage = [self, *(one.job for one in self.ancestors)]
        nearest = next((one for one in lineage if one.is_cleanup), None)
        return bool(nearest and nearest.parent and nearest.parent.family.is_cleaning)

    @property
    def is_spawn_cancelled(self) -> bool:
        spawns = self.parent.family.spawns.values() if self.ancestors else ()
        return any(spawn.is_cancelled and self in spawn.children for spawn in spawns)

    @property
    def is_needed(self) -> bool:
        """Whether its parent may still read its outcome."""
        return self.parent is not None and self.parent.is_open

    @property
    def is_handled(self) -> bool:
        """Whether it has failed, and its parent has gone past that failure."""
        return bool(self.ancestors) and self in self.parent.family.handled

    @property
    def is_being_handled(self) -> bool:
        """Whether its strict parent runs, has got a failure of its spawn, and has not gone on yet."""
        if not (self.ancestors and self.parent.strict and self.parent.state == "RUNNING"):
            return False
        got = [one for one in self.parent.family.journal.values() if one.run == self.parent.run and not one.is_handled]
        return any(self in spawn.children for one in got for spawn in one.failed_spawns)

    @property
    def has_fired(self) -> bool:
        """Whether a job that runs once has had its run."""
        return not self.recurs and (self.decided.get(ONCE) == "started" if self.upstreams else self.fired > 0)

    @property
    def unstarted(self) -> list[int]:
        """The occurrences that an upstream's outcome has created, and that have not started yet."""
        waiting = [key for key in self.outcomes if key not in self.decided and self.recurs != (key == ONCE)]
        return sorted(waiting + [one.time_ms for one in self.queued if self.upstreams])

    def has_finished_tick(self, time_ms: int) -> bool:
        """Whether all upstreams have ended for a tick, and nothing of this job is left to run or to replay."""
        states = [one.state for one in [*self.executions, *self.queued] if one.time_ms == time_ms]
        ended = self.absent.get(time_ms, {}) | self.outcomes.get(ONCE, {}) | self.outcomes.get(time_ms, {})
        have_all_ended = all(ended.get(one) for one in self.upstreams)
        return (
            self.decided.get(time_ms) == "started" and have_all_ended and {*states[-1:]} <= {"SUCCEEDED", "CANCELLED"}
        )

    @property
    def has_pending_run(self) -> bool:
        """Whether a replaced workflow's retirement must wait until this paused step is resumed."""
        is_reached = self.unstarted if self.recurs else self.outcomes
        return bool(self.workflow and self.state == "PAUSED" and not self.is_pruned and is_reached)

    @property
    def is_suppressed(self) -> bool:
        """Whether upstream outcomes start nothing. The steps of a retired workflow still finish its runs."""
        return self.is_paused or (self.is_retired and not self.workflow)

    @property
    def is_error_step(self) -> bool:
        return self.spec.rule == "ANY_FAILED"

    @property
    def state(self) -> str:
        if self.is_cancelled:
            return "CANCELLED"
        if self.has_fired:
            return self.executions[-1].state if self.executions[-1].state in ENDS else "ACTIVE"
        if self.is_paused:
            return "PAUSED"
        if self.upstreams:
            is_unmet = self.is_exhausted if self.recurs else self.decided.get(ONCE) == "unmet"
            return "BLOCKED" if not is_unmet else "NOT_NEEDED" if self.is_error_step else "UPSTREAM_FAILED"
        return "COMPLETED" if self.next_ms is None else "SCHEDULED"
