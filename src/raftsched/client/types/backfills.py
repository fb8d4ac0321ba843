"""The values of backfills, which run a recurring job for past scheduled times."""

from datetime import datetime, timedelta

from raftsched.client.enums.backfills import BackfillState as BackfillState
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import backfill_pb2


@frozen(kw_only=True)
class Backfill:
    """Runs of a recurring job for past scheduled times, from `start` up to but excluding `end`."""

    id: int
    job_id: int
    start: datetime
    end: datetime
    # The minimum time between two executions of the backfill.
    interval: timedelta
    priority: int
    state: BackfillState
    # The number of scheduled times in the range.
    total: int
    # The number of scheduled times that this backfill has fired.
    fired: int
    # The number of scheduled times that were skipped because they had already run.
    passed_over: int
    create_time: datetime | None


@frozen(kw_only=True)
class BackfillPreview:
    """The number of scheduled times in a range (`total`), and how many of them have already run (`passed_over`)."""

    total: int
    passed_over: int


def backfill_value(backfill: backfill_pb2.Backfill) -> Backfill:
    return from_message(Backfill, backfill)
