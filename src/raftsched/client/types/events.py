"""The events of the change feed: the stream of changes to jobs, executions and alerts that `Client.watch` yields."""

from collections.abc import Iterator
from datetime import datetime

from raftsched.client.enums.events import EventType as EventType
from raftsched.client.messages.fields import enum_value, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.alerts import Alert, alert_value, skip_reason_value
from raftsched.client.types.values import SkipReason
from raftsched.v1 import event_pb2


@frozen()
class Event:
    """One change of one job, execution or alert. All events of a Raft entry share its `index`."""

    index: int
    time: datetime
    type: EventType
    namespace: str
    queue: str
    handler: str
    skip_reason: SkipReason | None
    alert: Alert | None
    job_id: int | None
    execution_id: int | None


class EventBatch:
    """A batch of events from `Client.watch`.

    Iterating builds the Event objects lazily, and `len` does not build them.
    """

    def __init__(self, message: event_pb2.WatchEventsResponse) -> None:
        self._message = message

    @property
    def index(self) -> int:
        """The feed position after this batch. Pass it to `watch` as `after_index` to resume from here."""
        return self._message.index

    def __len__(self) -> int:
        return sum(event.count or 1 for event in self._message.events)

    def __iter__(self) -> Iterator[Event]:
        for event in self._message.events:
            shared = (
                event.index,
                time_value(event.time),
                enum_value(EventType, event_pb2.EventType.Name, event.type, "EVENT_TYPE_"),
                event.namespace,
                event.queue,
                event.handler,
                skip_reason_value(event.skip_reason) if event.skip_reason else None,
                alert_value(event.alert) if event.HasField("alert") else None,
            )
            if not event.ids:
                yield Event(*shared, None, None)
            for ids in event.ids:
                job, execution = ids.job_id, ids.execution_id
                for offset in range(ids.count):
                    yield Event(*shared, job + offset, execution + offset if execution else None)

    def __repr__(self) -> str:
        return f"<EventBatch of {len(self)} up to index {self.index}>"
