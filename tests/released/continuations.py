"""Continues the state of an earlier release on the sealed machine and on the live one, which must then agree.

The golden logs of level 8 hardly contain *old rows*: those that earlier releases wrote and no migration rewrites. So a
part of a golden log is replayed here, the state is settled as a node settles it, and both machines get the same random
entries. The sealed machine is release 1.0.0, and so the reference.
"""

import dataclasses
import random
import shutil
from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cache
from itertools import cycle, islice
from typing import Any, NamedTuple

import numpy as np
from google.protobuf.message import DecodeError, Message

from raftsched.internal.v1.command_pb2 import Command, Entry
from raftsched.model import levels
from raftsched.node.conversion.archive import sealed_module
from raftsched.state.machine import Machine
from raftsched.state.results import Effects
from raftsched.store import id_columns, keys
from raftsched.store.content import content_hash
from raftsched.store.environment import Store
from raftsched.store.settled import is_settled
from raftsched.v1.bulk_pb2 import BulkAction, BulkKind
from raftsched.v1.worker_pb2 import CANCEL_REASON_REQUESTED, JobKind
from tests.released.golden import MAP_BYTES, Log, scratch_directory, sealed_machine
from tests.released.releases import EIGHTH, Released, covering_logs

_MINUTE_MS, _DAY_MS = 60_000, 86_400_000
_SETTLING_TICK = {"limit": 2_000, "grace_ms": (1 << 32) - 1, "defers_backfills": True, "defers_run_timeouts": True}
# The first request number of the new commands. No log has come so far.
_FIRST_REQUEST = 1 << 50


# Even a small sample has states with rows in these tables, as far as a release has them.
_FIRST_TABLES = (
    *("names", "execution_columns", "ready", "ready_blocks", "leases", "dead_letters", "dedup", "workflows"),
    *("waits", "families", "job_keys", "share_accounts"),
)


class Case(NamedTuple):
    """The old state is the log's, once `table` has had rows after `stop` entries. `seed` draws the further entries."""

    log: Log
    table: str
    stop: int
    seed: int

    def __str__(self) -> str:
        return f"{self.log.name}, stopped after {self.stop} entries with {self.table}, with seed {self.seed}"


def cases(release: Released, count: int, seed: int) -> Iterator[Case]:
    """Yields cases for the release's tables in turn. Longer logs are preferred, since they have more kinds of rows."""
    rng, logs = random.Random(f"{release} {seed}"), covering_logs(release)
    used = {table for log in logs for table in log.tables}
    tables = [*filter(used.__contains__, _FIRST_TABLES), *rng.sample(sorted(used), len(used))]
    for table in islice(cycle(tables), count):
        having = [log for log in logs if table in log.tables]
        (log,) = rng.choices(having, [min(len(log.entries), 100) for log in having])
        # Most logs end with all their work done, so most cases stop early.
        yield Case(log, table, rng.randint(1, 1 + len(log.entries) // rng.choice([1, 2, 8])), rng.getrandbits(32))


def commands_of(entry: bytes) -> Iterator[Command]:
    # Some entries are malformed on purpose.
    with suppress(DecodeError):
        yield from map(Command.FromString, Entry.FromString(entry).commands)


class Twins:
    """The sealed and the live machine, on copies of one settled state. `remaining` is the rest of the case's log."""

    def __init__(self, case: Case, sealed: Any, live: Machine, remaining: list[bytes]) -> None:
        self.case, self.sealed, self.live, self.remaining = case, sealed, live, remaining

    def apply(self, entry: bytes) -> None:
        """Applies the entry to both machines, and requires the same writes and results."""
        position = self.sealed.applied_index + 1, self.sealed.applied_term
        expected = self.sealed.apply_entry(*position, entry)
        subject = f"entry {position[0]}, {[command.WhichOneof('op') for command in commands_of(entry)]}"
        try:
            found = self.live.apply_entry(*position, entry)
            assert self.live.digest == self.sealed.digest, "another digest"
            _drop_repeated_stops(expected, found, entry)
            require_same(expected, found, "effects")
        except Exception as error:
            error.add_note(f"at {subject}")
            raise

    def require_same_rows(self) -> None:
        self.sealed.commit()
        self.live.commit()
        assert content_hash(self.live.view()) == content_hash(self.sealed.view()), "other rows or counters"


def _drop_repeated_stops(expected: Any, found: Effects, entry: bytes) -> None:
    """Removes the requests to stop that only the live machine repeats when a worker reports a start.

    They go to the worker and write nothing, so nodes of both releases still compute the same state.
    """
    blocks = [block for command in commands_of(entry) for block in command.started.blocks]
    sealed = deque((one.token, one.executions, one.reason) for one in expected.leases_ended)
    kept = []
    for one in found.leases_ended:
        if sealed and sealed[0] == (one.token, one.executions, one.reason):
            sealed.popleft()
        elif one.reason == CANCEL_REASON_REQUESTED and any(
            one.executions == [execution] for block in blocks for execution in id_columns.unpack_ids(block.executions)
        ):
            continue
        kept.append(one)
    found.leases_ended[:] = kept


@contextmanager
def twins_of(case: Case) -> Iterator[Twins]:
    log = case.log
    with scratch_directory() as directory, closing(sealed_machine(directory / "sealed", log.level)) as sealed:
        left = case.stop
        for index, entry in enumerate(log.entries, 1):
            sealed.apply_entry(index, log.term(index), entry)
            view = sealed.view()
            if not (left := left - bool(view.entries(getattr(view.tables, case.table)))):
                break
        remaining = log.entries[sealed.applied_index :]
        _settle(sealed)
        sealed.commit()
        shutil.copytree(directory / "sealed", directory / "live")
        try:
            with closing(Machine(Store(directory / "live", map_size=MAP_BYTES), node_id=1)) as live:
                yield Twins(case, sealed, live, remaining)
        except Exception as error:
            error.add_note(f"in {case}")
            raise


def _settle(sealed: Any) -> None:
    """Applies the entries that node/conversion/engine.py proposes."""
    while not is_settled(sealed.view()):
        missing = range(sealed.level + 1, levels.LOWEST + 1)
        rise = [Command(set_level={"level": level, "release": levels.RELEASE_OF_LEVEL[level]}) for level in missing]
        commands = [command.SerializeToString() for command in rise or [Command(tick=_SETTLING_TICK)] * 4]
        entry = Entry(now_ms=sealed.now_ms, commands=commands)
        sealed.apply_entry(sealed.applied_index + 1, sealed.applied_term, entry.SerializeToString())


def require_same(expected: Any, found: Any, path: str) -> None:
    """Compares values of the two packages, whose classes differ. Fields that only one of them has do not count."""
    if isinstance(expected, Message):
        assert type(expected).FromString(found.SerializeToString()) == expected, f"{path}: {found} != {expected}"
    elif isinstance(expected, Exception):
        assert type(found).__name__ == type(expected).__name__, f"{path}: {found!r} != {expected!r}"
    elif dataclasses.is_dataclass(expected) or hasattr(expected, "_fields"):
        assert type(found).__name__ == type(expected).__name__, f"{path}: {found!r} != {expected!r}"
        for name in _fields(expected) & _fields(found):
            require_same(getattr(expected, name), getattr(found, name), f"{path}.{name}")
    elif isinstance(expected, Mapping):
        require_same([*expected.items()], [*found.items()], path)
    elif isinstance(expected, Sequence | Iterator | np.ndarray) and not isinstance(expected, str | bytes):
        expected, found = [*expected], [*found]
        assert len(found) == len(expected), f"{path}: {found} != {expected}"
        for at, pair in enumerate(zip(expected, found, strict=True)):
            require_same(*pair, f"{path}[{at}]")
    elif isinstance(expected, bytes) and path.rpartition("[")[0].endswith(".settings"):
        # A lease's settings are serialized, and only the live ones have the retry policy.
        (settings := JobKind.FromString(found)).ClearField("retry")
        assert settings == JobKind.FromString(expected), f"{path}: {found!r} != {expected!r}"
    else:
        assert found == expected, f"{path}: {found!r} != {expected!r}"


def _fields(value: object) -> set[str]:
    if dataclasses.is_dataclass(value):
        return {field.name for field in dataclasses.fields(value)}
    return {*getattr(value, "_fields", ())}


def _by_operation(entries: Sequence[bytes]) -> list[list[Command]]:
    found: dict[str | None, list[Command]] = defaultdict(list)
    for entry in entries:
        for command in commands_of(entry):
            found[command.WhichOneof("op")].append(command)
    return [commands for name, commands in found.items() if name not in (None, "set_level")]


@cache
def _every_operation() -> list[list[Command]]:
    return _by_operation([entry for log in covering_logs(EIGHTH) for entry in log.entries])


class _Lease(NamedTuple):
    session: int
    token: int
    executions: Sequence[int]


class FurtherEntries:
    """Draws entries that aim at the rows of a state. It reads only the sealed machine."""

    def __init__(self, twins: Twins) -> None:
        self._machine, log = twins.sealed, twins.case.log
        self._rng = random.Random(twins.case.seed)
        self._now_ms = self._machine.now_ms
        self._old = {name: getattr(self._machine.counters, name) for name in ("jobs", "executions")}
        self._request = _FIRST_REQUEST
        self._remaining = (
            entry
            for entry in twins.remaining
            if not any(command.HasField("set_level") for command in commands_of(entry))
        )
        # These know the names, dedup keys and request ids that the old rows have.
        self._own = _by_operation(log.entries)

    def draw(self, count: int) -> Iterator[bytes]:
        """Yields `count` entries, and then those that finish the work and remove the history."""
        rng = self._rng
        sources = [self._of_log, self._of_any_log, self._of_caller, self._of_worker, self._of_loop]
        # Each case has its own mix. Otherwise, time and retention would always end the old rows early.
        weights = [rng.choice([1, 2, 8]) for _ in sources]
        steps_ms = [0, 0, 10, 700, 3_000, _MINUTE_MS, 90 * _MINUTE_MS, 3 * _DAY_MS][: rng.randint(3, 8)]
        follows_log = rng.choice([0, 0.2, 0.7])
        for _ in range(count):
            if rng.random() < follows_log and (entry := next(self._remaining, None)):
                yield entry
            elif rng.random() < 0.015 and self._machine.now_ms > _DAY_MS:
                self._now_ms = self._machine.now_ms - rng.choice([2 * _MINUTE_MS, _DAY_MS])
                yield Entry(now_ms=self._now_ms, rewinds=True).SerializeToString()
            else:
                chosen = rng.choices(sources, weights, k=rng.choice([1, 1, 2, 4]))
                yield self._entry(rng.choice(steps_ms), *(source() for source in chosen))
        tick, fire = Command(tick={"limit": 500}), Command(fire={"shards": range(keys.SHARDS), "limit": 200})
        for step_ms in (_MINUTE_MS, _DAY_MS, 40 * _DAY_MS):
            yield self._entry(step_ms, tick, fire, self._open_session())
            yield self._entry(0, self._lease(max(self._machine.sessions, default=0), 500))
            yield self._entry(10, *(self._report(lease, "ack") for lease in self._leases()[:5]))
            yield self._entry(0, self._reclaim(1_000), Command(sweep={"limit": 1_000}))

    def _entry(self, step_ms: int, *commands: Command) -> bytes:
        self._now_ms = min(max(self._now_ms, self._machine.now_ms) + step_ms, keys.MAX_MS)
        entry = Entry(now_ms=self._now_ms)
        for command in commands:
            self._request += 1
            command.origin, command.request, command.clock_epoch = 1, self._request, self._machine.rewind.epoch
            entry.commands.append(command.SerializeToString(deterministic=True))
        return entry.SerializeToString()

    # --- targets ---

    def _id(self, counter: str) -> int:
        """Returns the id of a job or an execution, usually an old one."""
        newest = self._old[counter] if self._rng.random() < 0.8 else getattr(self._machine.counters, counter)
        return self._rng.randint(1, max(1, newest))

    def _rows(self, table: str) -> list[tuple[bytes, bytes]]:
        view = self._machine.view()
        return [*view.cursor(getattr(view.tables, table))]

    def _leases(self) -> list[_Lease]:
        unpack = sealed_module("store.rows").LeaseRow.unpack
        return [
            _Lease(*keys.unpack_pair(key), id_columns.unpack_ids(unpack(value).executions))
            for key, value in self._rows("leases")
        ]

    def _some(self, items: Sequence[Any]) -> list[Any]:
        """Returns all items or a random part, in their order."""
        share = self._rng.choice([0.2, 0.6, 1])
        return [item for item in items if self._rng.random() < share] or [*items[:1]]

    def _queues(self) -> list[str]:
        names = sealed_module("state.queries.cluster").queue_names(self._machine.view(), 8)
        return names or ["default"]

    def _session(self) -> int:
        return self._rng.choice([*self._machine.sessions] or [1])

    def _profile(self, job: int) -> bytes:
        """Returns the job's settings, or those of a job that needs none."""
        if row := sealed_module("store.jobs.job_table").get(self._machine.view(), keys.pack_id(job)):
            number = sealed_module("store.rows").JobRow.unpack(row).profile
            return self._machine.profile(number).SerializeToString(deterministic=True)
        return b""

    # --- sources of commands ---

    def _of_log(self) -> Command:
        return self._aimed(self._rng.choice(self._own or _every_operation()), self._rng.random() < 0.5)

    def _of_any_log(self) -> Command:
        return self._aimed(self._rng.choice(_every_operation()), is_aimed=True)

    def _aimed(self, commands: Sequence[Command], is_aimed: bool) -> Command:
        """Returns a copy of one of the commands. If `is_aimed`, its ids are replaced with ids that exist."""
        command = Command()
        command.CopyFrom(self._rng.choice(commands))
        if is_aimed:
            self._aim(getattr(command, command.WhichOneof("op")))
        return command

    def _aim(self, message: Message) -> None:
        targets = {"job": self._id("jobs"), "session": self._session(), "execution": self._id("executions")}
        if "token" in message.DESCRIPTOR.fields_by_name and (leases := self._leases()):
            lease = self._rng.choice(leases)
            targets |= {"token": lease.token, "execution": self._rng.choice(lease.executions or [1])}
        targets |= {"execution_id": targets["execution"], "etag": ""}
        for field, value in message.ListFields():
            if field.name in targets and type(value) is type(targets[field.name]):
                setattr(message, field.name, targets[field.name])
            elif field.message_type and not field.message_type.GetOptions().map_entry:
                for inner in [value] if isinstance(value, Message) else value[:3]:
                    self._aim(inner)

    def _of_caller(self) -> Command:
        rng, job, execution = self._rng, self._id("jobs"), self._id("executions")
        due_ms = self._now_ms + rng.choice([-500, 2_000, _DAY_MS])
        dead = id_columns.pack_ids(
            self._some([keys.unpack_dead_letter(key)[2] for key, _ in self._rows("dead_letters")])
        )
        workflow = {
            "id": rng.choice([keys.unpack_id(key[: keys.ID_BYTES]) for key, _ in self._rows("workflows")] or [1])
        }
        like_job = {"profiles": [self._profile(rng.choice([job, self._id("jobs")]))]}
        changed = {"name": rng.choice(["", "a", "nightly"]), "payload": rng.choice([b"", b"p" * 300]), "due_ms": due_ms}
        changes = {f"changes_{part}": rng.random() < 0.4 for part in ("name", "payload", "schedule")}
        action = max([keys.unpack_id(key[: keys.ID_BYTES]) for key, _ in self._rows("bulk_actions")], default=0)
        operations = [
            {"cancel_job": {"job": job}},
            {"delete_job": {"job": job}},
            {"pause_job": {"job": job}},
            {"resume_job": {"job": job}},
            {"trigger_job": {"job": job, "ignore_overlap": rng.random() < 0.5}},
            {"reschedule_job": {"job": job, "due_ms": due_ms}},
            {"update_job": {"job": job, "settings": like_job | {"jobs": [changed]}, **changes}},
            {"create_jobs": like_job | {"jobs": [changed]}},
            {"create_jobs": like_job | {"jobs": [{"upstreams": id_columns.pack_ids([job])}]}},
            {"cancel_execution": {"execution": execution, "abandon": rng.random() < 0.2}},
            {"retry_now": rng.choice([{"execution": execution}, {"job": job}])},
            {"replay_dead_letters": {"executions": dead, "keep_progress": rng.random() < 0.3}},
            {"discard_dead_letters": {"executions": dead[: keys.ID_BYTES]}},
            {"change_workflow": {"workflow": workflow, "action": rng.randint(1, 6)}},
            {"trigger_workflow": {"workflow": workflow}},
            {"create_bulk_action": {"action": _bulk_action(rng), "key": str(self._request), "fingerprint": bytes(16)}},
            {"bulk_slice": {"action": action, "items": sorted({job, execution}, reverse=rng.random() < 0.7)}},
            {rng.choice(["pause_queue", "resume_queue", "resume_queue"]): {"queue": rng.choice(self._queues())}},
        ]
        return Command(**rng.choice(operations))

    def _of_worker(self) -> Command:
        rng, leases = self._rng, self._leases()
        if not self._machine.sessions or rng.random() < 0.08:
            return self._open_session()
        if leases and rng.random() < 0.55:
            return self._report(rng.choice(leases), rng.choice(["ack", "ack", "fail", "fail", "started", "release"]))
        session = self._session()
        if rng.random() < 0.7:
            return self._lease(session, rng.choice([1, 3, 50]))
        if rng.random() < 0.3:
            return Command(close_session={"session": session, "all_reported": rng.random() < 0.5})
        tokens = id_columns.pack_ids(self._some([lease.token for lease in leases if lease.session == session]))
        return Command(renew={"sessions": [{"session": session, "held_tokens": tokens}], "grant_timeout_ms": 2_000})

    def _open_session(self) -> Command:
        return Command(open_session={"worker": "new", "queues": self._queues(), "ttl_ms": 10 * _MINUTE_MS})

    def _lease(self, session: int, limit: int) -> Command:
        if self._rng.random() < 0.3:
            return Command(lease={"session": session, "queues": self._queues(), "limit": limit})
        return Command(lease_many={"queues": self._queues(), "shares": [{"session": session, "limit": limit}]})

    def _report(self, lease: _Lease, kind: str) -> Command:
        rng, executions = self._rng, self._some(lease.executions)
        block = {"token": lease.token, "executions": id_columns.pack_ids(executions)}
        if kind in ("started", "release"):
            return Command(**{kind: {"blocks": [block]}})
        block |= dict.fromkeys(["started_ms", "ended_ms"], id_columns.pack_ids([self._now_ms] * len(executions)))
        if kind == "ack":
            return Command(ack={"blocks": [block | {"results": [b"result"] * len(executions) * rng.randint(0, 1)}]})
        failure = {"token": lease.token, "started_ms": self._now_ms, "ended_ms": self._now_ms, "error": "KeyError: 'a'"}
        failure |= rng.choice([{}, {}, {"permanent": True}, {"snooze": True, "retry_after_ms": 900}])
        return Command(fail={"failures": [failure | {"execution": execution} for execution in executions]})

    def _of_loop(self) -> Command:
        rng = self._rng
        limit = rng.choice([2, 30, 1_000])
        fire, tick = Command(fire={"shards": range(keys.SHARDS), "limit": limit}), Command(tick={"limit": limit})
        evict = {"limit": limit, "executions": limit, "value_bytes": 10_000, "large_only": rng.random() < 0.3}
        rare = [
            self._reclaim(limit),
            Command(evict=evict),
            Command(sweep={"limit": limit}),
            Command(verify={}),
            Command(leader_started={"node": 1, "term": self._machine.applied_term, "session_grace_ms": 5_000}),
        ]
        return rng.choice([fire, fire, tick, tick, *rng.sample(rare, 2)])

    def _reclaim(self, limit: int) -> Command:
        ages_ms = dict.fromkeys(
            ["age_ms", "request_id_age_ms", "audit_age_ms", "event_age_ms"], self._rng.choice([1_000, _DAY_MS])
        )
        return Command(reclaim={"limit": limit, "executions": self._rng.choice([0, 1]), **ages_ms})


def _bulk_action(rng: random.Random) -> bytes:
    return BulkAction(kind=rng.choice(BulkKind.values()[1:])).SerializeToString()
