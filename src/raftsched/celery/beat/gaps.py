"""Finds the runs of an entry that its schedule in the cluster does not cover, so that beat's scheduler sends them."""

import uuid
from datetime import UTC, datetime, timedelta

from raftsched.celery.broker import Broker
from raftsched.celery.internals import BeatEntry
from raftsched.client import Job, SkipReason

_MILLISECOND = timedelta(milliseconds=1)


def was_due_before(entry: BeatEntry, job: Job) -> bool:
    """Whether the entry became due before its schedule was registered, and no tick has made up for that since."""
    if job.last_execution_id is not None or job.pause_time is not None or job.create_time is None:
        return False
    return bool(datetime.now(UTC) + entry.schedule.remaining_estimate(entry.last_run_at) < job.create_time)


class SkippedTicks:
    """The ticks that the cluster has skipped during one term of beat's lease, because an earlier tick was unfinished.

    A worker that freezes or is cut off holds a tick until its session expires. That takes about ten seconds, so only
    intervals are affected: a `crontab` ticks at most once a minute.
    """

    def __init__(self, broker: Broker) -> None:
        self._broker = broker
        self._began = datetime.now(UTC)
        # By the job's name: all skipped ticks before this time are sent.
        self._sent_until: dict[str, datetime] = {}

    def find(self, job: Job) -> dict[datetime, str]:
        """Returns an identity for each skipped tick that is not sent yet, oldest first."""
        if job.every is None:
            return {}
        start, times = self._sent_until.get(job.name, self._began), list[datetime]()
        occurrences = self._broker.occurrences(job.id, start)
        for one in occurrences:
            if one.skipped is SkipReason.OVERLAP:
                count = min(one.count, (one.last_scheduled_for - start) // job.every + 1)
                times += (one.last_scheduled_for - number * job.every for number in range(count))
        if occurrences and not times:
            self.mark_sent(job, occurrences[0].last_scheduled_for)
        return {at: uuid.uuid5(uuid.NAMESPACE_URL, f"{job.name}/skipped/{at.timestamp()}").hex for at in sorted(times)}

    def mark_sent(self, job: Job, tick: datetime) -> None:
        self._sent_until[job.name] = tick + _MILLISECOND
