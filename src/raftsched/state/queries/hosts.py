"""Judges whether a host can run its jobs. Health, alarms and ListHosts all ask here.

A *host* is a queue with scheduled shell jobs that are named after it, such as db1/pg_dump. An import and a declaration
with `hosts` both create such jobs. A queue stops being a host when the last of them is removed or paused.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import NamedTuple, Protocol

from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.state.queries.jobs import get_profile
from raftsched.state.scheduler.queues import Queues
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import View
from raftsched.store.jobs import job_table, names, profile_rows

# These bound a search: for the settings of shell jobs among all settings, and for a scheduled job among a host's names.
_MOST_SETTINGS, _MOST_NAMES = 20_000, 1_000


class Machine(Protocol):
    """The parts of the state machine's memory that show a host's workers."""

    sessions: Mapping[int, rows.SessionRow]
    queues: Queues


class Host(NamedTuple):
    """`has_worker` counts no worker that is draining or absent."""

    namespace: str
    name: str
    handler: str
    has_worker: bool
    paused: bool

    @property
    def problem(self) -> str:
        """A sentence if the host cannot run its jobs, and otherwise ""."""
        if self.has_worker:
            return ""
        jobs = "jobs" if self.namespace == "default" else f"jobs of the namespace {self.namespace}"
        return f"The host {self.name} cannot run its {jobs}: no worker takes {self.handler} from its queue."


def judge(machine: Machine, namespace: str, name: str, handler: str = SHELL_HANDLER) -> Host:
    """Judges any queue as a host. It is thread-safe."""
    sessions = map(machine.sessions.get, machine.queues.worker_groups.sessions_of(name, handler, namespace))
    has_worker = any(row is not None and not row.draining for row in sessions)
    return Host(namespace, name, handler, has_worker, name in machine.queues.pauses)


def absent_queues(machine: Machine) -> set[str]:
    """Returns the queues of the workers that have lost contact during a run."""
    return {queue for row in list(machine.sessions.values()) if row.grace_ms for queue in row.queues}


def all_hosts(view: View, machine: Machine, namespace: str) -> list[Host]:
    """Returns a namespace's hosts in order of name."""
    queues = [queue for own, queue in _shell_queues(view) if own == namespace and _is_host(view, own, queue)]
    return [judge(machine, namespace, queue) for queue in queues]


def hosts_in_trouble(view: View, machine: Machine) -> Iterator[Host]:
    """Yields the hosts of all namespaces that have a problem, unless an operator has paused their queue."""
    for namespace, queue in _shell_queues(view):
        host = judge(machine, namespace, queue)
        if host.problem and not host.paused and _is_host(view, namespace, queue):
            yield host


def _shell_queues(view: View) -> list[tuple[str, str]]:
    """Returns each namespace and queue that may have shell jobs, in order."""
    table = view.tables.interned
    if (handler := view.get(table, keys.interned(keys.HANDLER, SHELL_HANDLER))) is None:
        return []
    cursor, found = view.cursor(table), set()
    for _ in islice(keys_with_prefix(cursor, keys.interned_text(keys.SETTINGS, 0)[:1]), _MOST_SETTINGS):
        namespace, queue, its_handler = profile_rows.SETTINGS.unpack_from(cursor.value())
        if its_handler == keys.unpack_small_id(handler):
            found.add((namespace, queue))

    def name(kind: int, number: int) -> str:
        return (view.get(table, keys.interned_text(kind, number)) or b"").decode()

    return sorted((name(keys.NAMESPACE, namespace), name(keys.QUEUE, queue)) for namespace, queue in found)


def _is_host(view: View, namespace: str, queue: str) -> bool:
    for _, _, packed_job in islice(names.scan(view, namespace, f"{queue}/"), _MOST_NAMES):
        job_row = job_table.get(view, packed_job)
        if job_row is not None and job_row[rows.JOB_STATE] in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS):
            profile = get_profile(view, job_row[rows.JOB_PROFILE])
            if (profile.queue, profile.handler) == (queue, SHELL_HANDLER):
                return True
    return False
