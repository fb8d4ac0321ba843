"""Checks the statistics of queues against a count of the stored rows."""

from collections import Counter, defaultdict

from raftsched.state.machine import Machine
from raftsched.state.queries.jobs import get_profile
from raftsched.store import keys, rows
from tests.unit.state.support.stored_ready import stored_ready


def check_queue_stats(machine: Machine) -> None:
    view, queues = machine.view(), machine.queues
    ready: Counter[str] = Counter()
    running: Counter[str] = Counter()
    times_ms = defaultdict(list)
    for stored in stored_ready(view):
        name = (view.get(view.tables.interned, keys.interned_text(keys.QUEUE, stored.queue)) or b"").decode()
        ready[name] += 1
        times_ms[name].append(stored.ready_ms)
    for _, value in view.cursor(view.tables.leases):
        for profile, count in rows.LeaseRow.unpack(value).profiles.items():
            running[get_profile(view, keys.pack_small_id(profile)).queue] += count
    workers = Counter(name for session in machine.sessions.values() for name in set(session.served_queues))
    assert (set(queues.ready_since_ms), queues.total_ready) == (set(ready), ready.total()), "the statistics of queues"
    assert set(queues.pauses) == {key.decode() for key, _ in view.cursor(view.tables.queue_pauses)}
    for name in {*ready, *running, *workers}:
        stats = queues.stats(name, machine.now_ms)
        assert (stats.ready, stats.running, stats.workers) == (ready[name], running[name], workers[name]), name
        # Converted ready blocks may have no time, and after a clock rewind the first one need not be the oldest.
        if (oldest_ms := min(times_ms[name], default=0)) and not machine.rewind.epoch:
            assert queues.ready_since_ms[name] == oldest_ms // 1000 * 1000, name
