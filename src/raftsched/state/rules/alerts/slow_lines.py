"""Keeps a crontab line's alert about overlaps open for as long as the line keeps skipping ticks.

Other alerts about skips end when the job's next run starts. For a line that is merely slow, that would send two
messages for each run. Since the open alert could hide a run that hangs, a skip repeats it by the rule of
repeats.py. A skip is new if a whole run has passed without one.

The row alert_rows.LAST_SKIPS is missing until the first skip or start after the alert was raised.
"""

from raftsched.model import alerts
from raftsched.state.context import ApplyContext
from raftsched.state.rules.alerts import lifecycle, repeats
from raftsched.store.records import alert_rows
from raftsched.v1.alert_pb2 import Alert


def note_skip(context: ApplyContext, alert: Alert) -> None:
    _, runs = _load(context, alert)
    _save(context, alert, context.now_ms, 0)
    repeats.note_skip(context, alert, is_new=runs > 1)


def note_start(context: ApplyContext, alert: Alert) -> None:
    """Resolves the alert if no tick has been skipped for RUNS_WITHOUT_SKIP runs, or for REMINDER_MS."""
    skip_ms, runs = _load(context, alert)
    if runs + 1 >= alerts.RUNS_WITHOUT_SKIP or context.now_ms - skip_ms >= alerts.REMINDER_MS:
        lifecycle.resolve(context, alert)
    else:
        _save(context, alert, skip_ms, runs + 1)


def _load(context: ApplyContext, alert: Alert) -> tuple[int, int]:
    """Returns the time of the last skip, and the number of runs that have started since."""
    stored = context.writer.get(context.tables.alerts, alert_rows.last_skip(alert.id))
    return alert_rows.LAST_SKIP.unpack(stored) if stored else (alerts.ms_of(alert.raise_time), 0)


def _save(context: ApplyContext, alert: Alert, skip_ms: int, runs: int) -> None:
    context.writer.put(context.tables.alerts, alert_rows.last_skip(alert.id), alert_rows.LAST_SKIP.pack(skip_ms, runs))
