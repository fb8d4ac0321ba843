"""Decides whether another bad run of a command repeats its open alert, so that an old alert hides no new failure.

One rule covers the failure alerts of imported crontab lines, and the alerts about standard error. A run repeats the
alert at once if its text has a line that the previous bad run's text lacked. Unless such a line sounds like an error,
that is allowed REPEATS_PER_DAY times in any 24 hours. Any other bad run repeats the alert once REMINDER_MS have passed
since its last message. From level 8 on.

An alert's `since_time` is the time of its latest repeat. The row alert_rows.ALLOWANCE has the times of the repeats that
count against the allowance, and exists only while the alert is open.
"""

from raftsched.model import alerts
from raftsched.model.error_patterns import TROUBLE, new_lines
from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.state.rules.alerts import lifecycle
from raftsched.store.records import alert_rows
from raftsched.v1.alert_pb2 import Alert


def note_run(context: ApplyContext, alert: Alert, execution: int, text: str, *, previous_text: str) -> None:
    """Makes the alert refer to this run, and notifies its channels again if the rule says so."""
    new = new_lines(text, previous_text)
    sent_ms = alerts.ms_of(alert.since_time if alert.HasField("since_time") else alert.raise_time)
    is_recent = 0 <= context.now_ms - sent_ms < alerts.REMINDER_MS
    if any(map(TROUBLE.search, new)) or (new and _use_allowance(context, alert)) or not is_recent:
        repeat(context, alert, execution, text)
    else:
        lifecycle.set_execution(context, alert, execution, text)


def repeat(context: ApplyContext, alert: Alert, execution: int, text: str) -> None:
    alert.since_time.CopyFrom(alerts.to_timestamp(context.now_ms))
    lifecycle.escalate(context, alert, execution, text)


def _use_allowance(context: ApplyContext, alert: Alert) -> bool:
    """Counts a repeat against the alert's allowance. Returns False if none is left."""
    table, key, now_ms = context.tables.alerts, alert_rows.allowance(alert.id), context.now_ms
    stored = alert_rows.REPEAT_TIME.iter_unpack(context.writer.get(table, key) or b"")
    times_ms = [time_ms for (time_ms,) in stored if 0 <= now_ms - time_ms < DAY_MS]
    if len(times_ms) >= alerts.REPEATS_PER_DAY:
        return False
    context.writer.put(table, key, b"".join(map(alert_rows.REPEAT_TIME.pack, [*times_ms, now_ms])))
    return True
