"""The layout of the table `attempts`, which records how each attempt of an execution ended."""

import struct
from dataclasses import dataclass

from raftsched.model.retry import SHUTDOWN_CLASS
from raftsched.store import rows
from raftsched.store.rows import TEXT_LENGTH, pack_text
from raftsched.v1 import execution_pb2

# attempts: (execution, token) -> number u16, outcome u8 (raftsched.v1.AttemptOutcome), leased_ms u64, started_ms u64,
#   ended_ms u64; then the worker and the error's class, each as u16 length and utf-8; then the error, utf-8
ATTEMPT = struct.Struct(">HBQQQ")
# Only this many of an execution's newest attempts are shown.
MAX_ATTEMPTS = 10
# An attempt's error is truncated to this size. The newest attempt's error is also in the execution's row, where it may
# be longer.
ERROR_MAX_BYTES = 1_024


def cut_error(error: str) -> str:
    return error.encode()[:ERROR_MAX_BYTES].decode(errors="ignore")


def pack_failed(execution_row: bytes, outcome: int, names: bytes) -> bytes:
    """Packs the attempt that just failed, from the execution's row.

    `names` is the packed worker name and error class.
    """
    error = execution_row[rows.EXECUTION_ERROR]
    return b"".join(
        (
            execution_row[rows.EXECUTION_ATTEMPT],
            bytes((outcome,)),
            execution_row[rows.EXECUTION_LEASED_MS],
            execution_row[rows.EXECUTION_STARTED_MS.start : rows.EXECUTION_ENDED_MS.stop],
            names,
            error if len(error) <= ERROR_MAX_BYTES else cut_error(error.decode()).encode(),
        )
    )


@dataclass(slots=True)
class AttemptRow:
    """How one attempt of an execution ended, decoded."""

    number: int
    outcome: int
    leased_ms: int
    # This and `ended_ms` come from the worker's clock, and are 0 if the worker did not report them.
    started_ms: int
    ended_ms: int
    worker: str
    error_class: str
    error: str
    # The lease's fencing token. It is stored in the key, not in the value.
    token: int = 0

    @classmethod
    def unpack(cls, value: bytes, token: int = 0) -> "AttemptRow":
        texts = []
        at = ATTEMPT.size
        for _ in range(2):
            (size,) = TEXT_LENGTH.unpack_from(value, at)
            texts.append(value[at + 2 : at + 2 + size].decode())
            at += 2 + size
        number, outcome, leased_ms, started_ms, ended_ms = ATTEMPT.unpack_from(value)
        worker, error_class = texts
        return cls(number, outcome, leased_ms, started_ms, ended_ms, worker, error_class, value[at:].decode(), token)

    @property
    def is_interrupted(self) -> bool:
        """Whether a worker handed the attempt back during a graceful shutdown, which does not count as a failure."""
        return self.outcome == execution_pb2.ATTEMPT_OUTCOME_SNOOZED and self.error_class == SHUTDOWN_CLASS

    def pack(self) -> bytes:
        head = ATTEMPT.pack(self.number, self.outcome, self.leased_ms, self.started_ms, self.ended_ms)
        return head + pack_text(self.worker) + pack_text(self.error_class) + self.error.encode()
