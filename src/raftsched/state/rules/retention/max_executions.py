"""The oldest execution of a job that is kept, where its newest ones are kept by number.

Executions of a job know the one before, so finding it means going back from the newest. That is done once in a while,
in bounded steps, and the result is stored with the job: until then up to a fourth more are kept.
"""

import struct

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows

_ROW = struct.Struct(">QQQII")


def stored_cutoff(context: ApplyContext, job_key: bytes) -> int:
    """The job's oldest kept execution at the last look; 0: all are kept, or nobody has looked yet."""
    value = context.writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_RETENTION))
    return keys.unpack_id(value[: keys.ID_BYTES]) if value is not None else 0


class CutoffFinder:
    """Finds jobs' oldest kept executions for one command, which may look at `steps` executions."""

    def __init__(self, context: ApplyContext, steps: int) -> None:
        self._context = context
        self._steps = steps
        # By job; 0: all are kept.
        self._known: dict[bytes, int] = {}

    @property
    def is_spent(self) -> bool:
        """No step is left: the search goes on with the next command."""
        return self._steps <= 0

    def of(self, job_key: bytes, newest: int, keep: int) -> int:
        """The oldest execution of the job that is kept, as far as that is known, 0 for all."""
        known = self._known.get(job_key)
        if known is None:
            known = self._known[job_key] = self._look(job_key, newest, keep)
        return known

    def _look(self, job_key: bytes, newest: int, keep: int) -> int:
        key = keys.extra(job_key, keys.EXTRA_RETENTION)
        value = self._context.writer.get(self._context.tables.extras, key)
        oldest, seen, position, counted, kept = (0,) * 5
        # An earlier version's row lacks the last number, by which a change of the setting is noticed.
        if value is not None and len(value) == _ROW.size:
            oldest, seen, position, counted, kept = _ROW.unpack(value)
        if self.is_spent:
            return int(oldest)
        if kept != keep:
            seen = position = 0
        if not position:
            new = self._count_new(newest, seen, keep // 4 - counted) if seen else None
            if new is not None:
                if new:
                    self._put(key, oldest, newest, 0, counted + new, keep)
                return int(oldest)
            seen, position, counted = newest, newest, 0
        while position and counted < keep - 1 and self._steps > 0:
            self._steps -= 1
            position = self._before(position)
            counted += 1
        if position and counted < keep - 1:
            self._put(key, oldest, seen, position, counted, keep)
            return int(oldest)
        self._put(key, position, seen, 0, 0, keep)
        return int(position)

    def _count_new(self, newest: int, seen: int, most: int) -> int | None:
        """Executions of the job after `seen`; None: more than `most`, or than steps are left."""
        count = 0
        while newest > seen:
            if count >= most or self._steps <= 0:
                return None
            self._steps -= 1
            newest = self._before(newest)
            count += 1
        return count

    def _before(self, execution: int) -> int:
        execution_row = self._context.executions.get(keys.pack_id(execution))
        return keys.unpack_id(execution_row[rows.EXECUTION_PREVIOUS]) if execution_row is not None else 0

    def _put(self, key: bytes, *row: int) -> None:
        self._context.writer.put(self._context.tables.extras, key, _ROW.pack(*row))
