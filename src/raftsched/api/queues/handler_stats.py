"""Serves ListHandlerStats: summarizes the history of all handlers, sorts them, and builds one page."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import isnan
from typing import Any

import numpy as np
from google.protobuf.duration_pb2 import Duration

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.jobs.messages import duration, timestamp
from raftsched.api.search.paging import Listing, Paging
from raftsched.api.search.search_thread import on_search_thread
from raftsched.inputs.validate import check_handler, check_namespace, check_text, milliseconds
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.queries.handler_history import PERIODS_MS, Periods, Survey, step_times_ms, steps_of
from raftsched.store.arrays import Records
from raftsched.store.environment import Store
from raftsched.store.queues.handler_history_rows import names_in
from raftsched.v1 import queue_pb2

# A survey that has cost at least this much CPU time is reused for this many times as long. So open dashboards take a
# small share of a node, however many handlers there are.
_COSTLY_S, _REUSE_RATIO = 0.05, 30
# A page has at most this many handlers, since each comes with its charts.
_MOST_ON_PAGE = 200
# For each order, what comes first if it is large.
_SORT_KEYS: dict[int, Callable[[Records], Any]] = {
    queue_pb2.HANDLER_ORDER_UNSPECIFIED: lambda found: found["slowdown"]["factor"],
    queue_pb2.HANDLER_ORDER_SLOWDOWN: lambda found: found["slowdown"]["factor"],
    queue_pb2.HANDLER_ORDER_SLOT_TIME: lambda found: found["current"]["run_ms"],
    queue_pb2.HANDLER_ORDER_RATE: lambda found: found["current"]["attempts"],
    queue_pb2.HANDLER_ORDER_FAILURES: lambda found: found["current"]["failed"],
    queue_pb2.HANDLER_ORDER_WAIT: lambda found: found["current"]["wait_ms"],
    queue_pb2.HANDLER_ORDER_MEDIAN: lambda found: found["current"]["median_ms"],
    queue_pb2.HANDLER_ORDER_P95: lambda found: found["current"]["p95_ms"],
    queue_pb2.HANDLER_ORDER_NAME: lambda found: -np.arange(len(found)),
}


@dataclass
class _Progress:
    """A survey and its cost so far. Only the search thread changes it."""

    survey: Survey
    is_complete: bool = False
    cost_s: float = 0.0
    # The monotonic time until which other calls reuse the survey, or continue it if its caller has given up.
    until_s: float = 0.0

    def advance(self, store: Store) -> None:
        began_s = time.thread_time()
        with store.read() as view:
            self.is_complete = not self.survey.advance(view)
        self.cost_s += time.thread_time() - began_s
        if self.cost_s >= _COSTLY_S:
            self.until_s = time.monotonic() + _REUSE_RATIO * self.cost_s


class HandlerStats:
    """Used on the event loop. `_lock` lets one survey run at a time, and guards `_recent`."""

    def __init__(self, gate: CoreGate, now_ms: Callable[[], int]) -> None:
        self._gate, self._now_ms = gate, now_ms
        self._lock = asyncio.Lock()
        # The recent surveys, by namespace and requested period.
        self._recent: dict[tuple[str, int], _Progress] = {}

    async def page(
        self, request: queue_pb2.ListHandlerStatsRequest, context: RpcContext
    ) -> queue_pb2.ListHandlerStatsResponse:
        """Raises InvalidField."""
        length_ms = _check(request)
        scope = repr((request.namespace, request.handler, request.text, request.order, length_ms))
        paging = Paging(request, Listing.HANDLER_STATS, scope.encode())
        await self._gate.wait_readable(request.read, context)
        async with self._lock:
            afresh = request.read.linearizable and not request.page_token
            survey = await self._survey(request.namespace, length_ms, afresh=afresh)
        return await on_search_thread(lambda: self._page(survey, request, paging))

    async def _survey(self, namespace: str, length_ms: int, *, afresh: bool) -> Survey:
        self._recent = {key: one for key, one in self._recent.items() if one.until_s > time.monotonic()}
        if afresh or (namespace, length_ms) not in self._recent:
            self._recent[namespace, length_ms] = _Progress(Survey(namespace, length_ms, self._now_ms()))
        progress = self._recent[namespace, length_ms]
        while not progress.is_complete:
            await on_search_thread(partial(progress.advance, self._gate.core.store))
        return progress.survey

    def _page(
        self, survey: Survey, request: queue_pb2.ListHandlerStatsRequest, paging: Paging
    ) -> queue_pb2.ListHandlerStatsResponse:
        found, periods, text = survey.summaries(), survey.periods, request.text.lower()
        names = [*map(names_in, survey.keys)]
        # The sort is stable, and puts NaN last.
        order = np.lexsort((-found["current"]["run_ms"], -_SORT_KEYS[request.order](found))).tolist()
        order = [at for at in order if request.handler in ("", names[at][1]) and text in names[at][1].lower()]
        start, times_ms = paging.position or 0, step_times_ms(periods)
        stop = start + min(paging.limit, _MOST_ON_PAGE)
        response = queue_pb2.ListHandlerStatsResponse(
            next_page_token=paging.token(stop if stop < len(order) else None),
            total=len(order),
            slower=int(np.count_nonzero(found["slowdown"]["factor"][order])),
            periods=queue_pb2.HandlerPeriods(
                period=duration(periods.length_ms),
                before_time=timestamp(periods.before_ms) if periods.before_ms < periods.start_ms else None,
                start_time=timestamp(periods.start_ms),
                end_time=timestamp(periods.end_ms),
                step_times=map(timestamp, times_ms.tolist()),
            ),
        )
        slot_ms = {period: float(found[period]["run_ms"].sum()) for period in ("current", "before")}
        with self._gate.core.store.read() as view:
            response.index = view.state().applied_index
            for at in order[start:stop]:
                steps = steps_of(view, survey.keys[at], periods, times_ms)
                response.handlers.append(_handler_message(names[at], found[at], steps, periods, slot_ms))
                view.pace.give_way()
        return response


def _check(request: queue_pb2.ListHandlerStatsRequest) -> int:
    """Returns the length of the requested period, or 0."""
    if request.namespace:
        check_namespace(request.namespace)
    if request.handler:
        check_handler(request.handler)
    check_text(request.text, limits.HANDLER_MAX_LENGTH, "text")
    if request.order not in _SORT_KEYS:
        raise InvalidField("is not a HandlerOrder", field="order")
    if (length_ms := milliseconds(request.period)) and length_ms not in PERIODS_MS:
        raise InvalidField("must be 10 minutes, 1 hour or 24 hours", field="period")
    return length_ms


def _handler_message(
    names: tuple[str, str], summary: Any, steps: Records, periods: Periods, slot_ms: dict[str, float]
) -> queue_pb2.HandlerStats:
    current = _figures_message(summary["current"], periods.end_ms - periods.start_ms, slot_ms["current"])
    message = queue_pb2.HandlerStats(namespace=names[0], handler=names[1], current=current)
    if before_length_ms := periods.start_ms - periods.before_ms:
        message.before.CopyFrom(_figures_message(summary["before"], before_length_ms, slot_ms["before"]))
    if (slowdown := summary["slowdown"])["factor"]:
        message.slowdown.CopyFrom(
            queue_pb2.Slowdown(
                factor=round(slowdown["factor"], 1),
                start_time=timestamp(int(slowdown["since_ms"])),
                median=_duration(slowdown["after_ms"]),
                runs=int(slowdown["later"]),
                earlier_median=_duration(slowdown["before_ms"]),
                earlier_runs=int(slowdown["earlier"]),
            )
        )
    for name in ("attempts", "failed", "wait_ms", "median_ms", "p95_ms"):
        getattr(message.steps, name).extend(np.nan_to_num(steps[name]).round().tolist())
    return message


def _figures_message(figures: Any, length_ms: int, slot_ms: float) -> queue_pb2.HandlerFigures:
    return queue_pb2.HandlerFigures(
        attempts=int(figures["attempts"]),
        attempts_per_s=figures["attempts"] * 1_000 / length_ms,
        failed=int(figures["failed"]),
        mean_wait=_duration(figures["wait_ms"]),
        median=_duration(figures["median_ms"]),
        p95=_duration(figures["p95_ms"]),
        slot_time=_duration(figures["run_ms"]),
        slot_share=figures["run_ms"] / slot_ms if slot_ms else 0,
    )


def _duration(length_ms: float) -> Duration | None:
    return None if isnan(length_ms) else duration(round(float(length_ms)))
