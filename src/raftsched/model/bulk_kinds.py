"""The kinds of bulk actions that take executions. All others take jobs."""

from raftsched.v1 import bulk_pb2

ON_EXECUTIONS = (
    bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS,
    bulk_pb2.BULK_KIND_DISCARD_DEAD_LETTERS,
    bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS,
)
