"""Decides whether another bad run of a command repeats its open alert, so that an old alert hides no new failure.

One rule covers the failure alerts of imported crontab lines, and the alerts about standard error. A line of a run's
text is *new* if the previous bad run's text lacked it, and the alert has not sent it within 24 hours. A new line
repeats the alert at once, within an allowance for any 24 hours. Lines that sound like an error have a larger allowance
of their own. Any other bad run repeats the alert once REMINDER_MS have passed since its last message.

An alert's `since_time` is the time of its latest repeat. The row alert_rows.ALLOWANCE has what the alert has sent.
It exists from the alert's second bad run until the alert is resolved.
"""

from raftsched.model import alerts
from raftsched.model.error_patterns import TROUBLE, new_lines, numbered_patterns
from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.state.rules.alerts import lifecycle
from raftsched.store.records import alert_rows
from raftsched.store.records.alert_rows import ALARMING, ORDINARY, SENT, line_mark
from raftsched.v1.alert_pb2 import Alert

# The times and marks of alert_rows.SENT.
_Sent = list[tuple[int, bytes]]


def note_run(
    context: ApplyContext, alert: Alert, execution: int, text: str, *, previous_text: str, must_repeat: bool = False
) -> None:
    """Makes the alert refer to this run, and notifies its channels again if the rule says so."""
    table, key, now_ms = context.tables.alerts, alert_rows.allowance(alert.id), context.now_ms
    stored = context.writer.get(table, key)
    sent = _with_lines([], previous_text, _sent_ms(alert)) if stored is None else [*SENT.iter_unpack(stored)]
    sent = _of_last_day(sent, now_ms)
    marks = [mark for _, mark in sent]
    new = [line for pattern, line in new_lines(text, previous_text).items() if line_mark(pattern) not in marks]
    is_alarming = any(map(TROUBLE.search, new))
    allowance, most = (ALARMING, alerts.ALARMING_REPEATS_PER_DAY) if is_alarming else (ORDINARY, alerts.REPEATS_PER_DAY)
    if new and not must_repeat and marks.count(allowance) < most:
        sent.append((now_ms, allowance))
        must_repeat = True
    if must_repeat or _is_reminder_due(context, alert):
        sent = _with_lines(sent, text, now_ms)
        _repeat(context, alert, execution, text)
    else:
        lifecycle.set_execution(context, alert, execution, text)
    if (row := b"".join(SENT.pack(*one) for one in sent)) != stored:
        context.writer.put(table, key, row)


def note_skip(context: ApplyContext, alert: Alert, *, is_new: bool) -> None:
    """Applies the same rule to a skipped tick, which has no text. A new one uses the ordinary allowance."""
    table, key, now_ms = context.tables.alerts, alert_rows.allowance(alert.id), context.now_ms
    sent = _of_last_day([*SENT.iter_unpack(context.writer.get(table, key) or b"")], now_ms)
    if is_new := is_new and len(sent) < alerts.REPEATS_PER_DAY:
        context.writer.put(table, key, b"".join(SENT.pack(*one) for one in [*sent, (now_ms, ORDINARY)]))
    if is_new or _is_reminder_due(context, alert):
        _repeat(context, alert)


def _of_last_day(sent: _Sent, now_ms: int) -> _Sent:
    return [(time_ms, mark) for time_ms, mark in sent if 0 <= now_ms - time_ms < DAY_MS]


def _is_reminder_due(context: ApplyContext, alert: Alert) -> bool:
    return not 0 <= context.now_ms - _sent_ms(alert) < alerts.REMINDER_MS


def _repeat(context: ApplyContext, alert: Alert, execution: int = 0, text: str = "") -> None:
    alert.since_time.CopyFrom(alerts.to_timestamp(context.now_ms))
    lifecycle.escalate(context, alert, execution, text)


def _sent_ms(alert: Alert) -> int:
    return alerts.ms_of(alert.since_time if alert.HasField("since_time") else alert.raise_time)


def _with_lines(sent: _Sent, text: str, time_ms: int) -> _Sent:
    """Adds the lines of a message, and forgets the oldest lines beyond SENT_LINES_KEPT."""
    added = dict.fromkeys(map(line_mark, numbered_patterns(text)))
    repeats = [one for one in sent if one[1] in (ORDINARY, ALARMING)]
    lines = [one for one in sent if one not in repeats and one[1] not in added] + [(time_ms, mark) for mark in added]
    return repeats + lines[-alerts.SENT_LINES_KEPT :]
