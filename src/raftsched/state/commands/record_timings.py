"""Applies RecordTimings, which adds the wait and run times that one node has measured to the queues' history.

The history is a time series with buckets of fixed length. The command exists from cluster level 3 on.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store.queues import history_rows

MAX_QUEUES = 500


def apply_record_timings(context: ApplyContext, command: command_pb2.RecordTimings) -> Done:
    """Adds the timings, unless the command is a duplicate or its bucket is outside the history. Raises InvalidField."""
    if len(command.queues) > MAX_QUEUES:
        raise InvalidField(f"holds more than {MAX_QUEUES} names", field="queues")
    if list(map(len, command.figures)) != [history_rows.FIGURES_BYTES] * len(command.queues):
        raise InvalidField(f"must have one value of {history_rows.FIGURES_BYTES} bytes for each queue", field="figures")
    batch_key = history_rows.batch_key(command.bucket_ms, command.batch)
    is_copy = context.writer.get(context.tables.queue_history, batch_key) is not None
    if not is_copy and command.bucket_ms in history_rows.kept_buckets(context.now_ms):
        context.history.put_new(context.now_ms, batch_key, b"")
        for queue, figures in zip(command.queues, command.figures, strict=True):
            context.history.add(context.now_ms, command.bucket_ms, queue, history_rows.Figures.unpack(figures))
    return Done()
