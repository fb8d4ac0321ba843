"""Keeps this node's table of failures (state/queries/failure_table.py) current while somebody asks for a ranking."""

import asyncio
from contextlib import suppress

from raftsched.api.ports import Core
from raftsched.model.errors import NodeDraining, NodeNotReady
from raftsched.state.queries.failure_table import FailureTable, Ranking
from raftsched.v1.execution_pb2 import ExecutionFilter
from raftsched.v1.job_pb2 import ReadOptions

# The most new failures that one update reads while a call waits for it, and in the background.
AT_ONCE = 3_000
IN_BACKGROUND = 8_000
# After an update that costs more than this, in roughly microseconds, the table is reused for ten times as long.
_COSTLY = 100_000
_REUSED_S_PER_COST = 1e-5
_MAX_REMEMBERED = 8
_COUNTING_WAIT_S = 2.0


class FailureRanker:
    """Updates the table on a thread, one update at a time. Without calls it does nothing.

    If a call leaves failures uncounted, as the first one does among a million, a task counts on for as long as it gains
    on the arrival of new failures.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        # Only `_update` changes these two, under the lock.
        self._table, self._reused_until_s = FailureTable(), 0.0
        self._lock = asyncio.Lock()
        self._counting: asyncio.Task[None] | None = None
        # The rankings of the table's rows, by filter and limit.
        self._rankings: dict[tuple[bytes, int], Ranking] = {}

    async def rank(self, wanted: ExecutionFilter, limit: int, read: ReadOptions) -> tuple[Ranking, FailureTable]:
        """Returns the largest groups, and the table that they come from. The state must be as fresh as `read` asks."""
        await self._refresh(read)
        table, rankings, key = self._table, self._rankings, (wanted.SerializeToString(), limit)
        if (ranking := rankings.get(key)) is None:
            ranking = await asyncio.to_thread(self._ranking, table, wanted, limit)
            if len(rankings) >= _MAX_REMEMBERED:
                rankings.clear()
            rankings[key] = ranking
        return ranking, table

    async def newest_dead_letters(self, limit: int, read: ReadOptions) -> list[int]:
        """Returns the ids of the newest dead letters that are not minor. Waits briefly for uncounted failures."""
        await self._refresh(read)
        if self._counting is not None:
            await asyncio.wait([self._counting], timeout=_COUNTING_WAIT_S)
        return self._table.newest_dead_letters(limit)

    async def _refresh(self, read: ReadOptions) -> None:
        with self._core.store.read() as view:
            index = view.state().applied_index
        needed = index if read.linearizable else read.min_index
        if self._is_stale(index, needed):
            async with self._lock:
                if self._is_stale(index, needed):
                    await self._update(AT_ONCE)
                    if self._table.uncounted and not self._is_counting():
                        self._counting = asyncio.create_task(self._count_on())

    def _ranking(self, table: FailureTable, wanted: ExecutionFilter, limit: int) -> Ranking:
        with self._core.store.read() as view:
            return table.ranking(view, wanted, limit)

    def _is_counting(self) -> bool:
        return self._counting is not None and not self._counting.done()

    def _is_stale(self, index: int, needed: int) -> bool:
        if self._table.index < needed:
            return True
        if self._is_counting() or asyncio.get_running_loop().time() < self._reused_until_s:
            return False
        return self._table.index < index or self._table.uncounted > 0

    async def _update(self, limit: int) -> None:
        table = await asyncio.to_thread(self._table.updated, self._core.store.read, limit)
        if table.columns is not self._table.columns:
            self._rankings = {}
        reused_s = table.cost * _REUSED_S_PER_COST if table.cost > _COSTLY else 0
        self._table, self._reused_until_s = table, asyncio.get_running_loop().time() + reused_s

    async def _count_on(self) -> None:
        # If the store is closed or replaced, the next call reports that.
        with suppress(NodeDraining, NodeNotReady):
            while before := self._table.uncounted:
                async with self._lock:
                    await self._update(IN_BACKGROUND)
                if self._table.uncounted >= before:
                    return
