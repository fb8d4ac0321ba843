"""Applies RecordTimings, which adds the wait and run times that one node has measured to the queues' history.

The history is a time series with buckets of fixed length. The command also adds to the history of handlers.
"""

from raftsched.inputs.validate import check_handler, check_namespace
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store import keys
from raftsched.store.queues import handler_history_rows, handler_history_writer, history_rows

MAX_QUEUES = 500
MAX_HANDLERS = 100


def apply_record_timings(context: ApplyContext, command: command_pb2.RecordTimings) -> Done:
    """Adds the timings, unless the command is a duplicate or its bucket is outside the history. Raises InvalidField."""
    if len(command.queues) > MAX_QUEUES:
        raise InvalidField(f"holds more than {MAX_QUEUES} names", field="queues")
    if list(map(len, command.figures)) != [history_rows.FIGURES_BYTES] * len(command.queues):
        raise InvalidField(f"must have one value of {history_rows.FIGURES_BYTES} bytes for each queue", field="figures")
    _check_handlers(command)
    batch_key = history_rows.batch_key(command.bucket_ms, command.batch)
    is_copy = context.writer.get(context.tables.queue_history, batch_key) is not None
    if not is_copy and command.bucket_ms in history_rows.kept_buckets(context.now_ms):
        context.history.put_new(context.now_ms, batch_key, b"")
        for queue, figures in zip(command.queues, command.figures, strict=True):
            context.history.add(context.now_ms, command.bucket_ms, queue, history_rows.Figures.unpack(figures))
        if command.by_handler:
            handler_history_writer.expire(context.writer, context.now_ms)
        for one in command.by_handler:
            name = handler_history_rows.name_of(one.namespace, one.handler)
            handler_history_writer.add(context.writer, context.now_ms, name, one.base_ms, one.cells)
    return Done()


def _check_handlers(command: command_pb2.RecordTimings) -> None:
    if len(command.by_handler) > MAX_HANDLERS:
        raise InvalidField(f"holds more than {MAX_HANDLERS} handlers", field="by_handler")
    for one in command.by_handler:
        check_namespace(one.namespace)
        check_handler(one.handler)
        if one.base_ms >= keys.MAX_MS or one.base_ms % handler_history_rows.BUCKET_MS:
            raise InvalidField("must be the start of a bucket", field="base_ms")
        if len(one.cells) % handler_history_rows.CELL_BYTES:
            raise InvalidField(f"must have {handler_history_rows.CELL_BYTES} bytes for each cell", field="cells")
