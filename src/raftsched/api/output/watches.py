"""Lets the viewers of an execution share their reads of the store, and their requests to the worker.

However many viewers follow an attempt, its worker is asked once per POLL_S, and more often only while they catch up.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from raftsched.api.output.relay import OutputRelay
from raftsched.model import utf8
from raftsched.model.errors import TooManyRequests
from raftsched.model.limits import OUTPUT_CHUNK_MAX_BYTES, OUTPUT_MAX_BYTES
from raftsched.state.queries.outputs import ExecutionOutput
from raftsched.v1.worker_pb2 import OutputRequest

POLL_S = 0.25
# The limits of one node.
MAX_CALLS = 2_000
MAX_WATCHES = 2_000
# A watch outlives its last call by this long, since a viewer's next call usually follows at once.
_IDLE_S = 5.0
_CACHED_CHUNKS = 16


class Chunk(NamedTuple):
    """A part of an attempt's output. `data` is whole characters of UTF-8."""

    offset: int = 0
    data: bytes = b""
    size: int = 0
    # False if the worker knows the attempt and its handler still runs.
    has_ended: bool = True

    @property
    def end(self) -> int:
        return self.offset + len(self.data)

    def after(self, offset: int) -> "Chunk":
        data = utf8.last(self.data, max(0, self.end - offset))
        return self._replace(offset=max(offset, self.end - len(data)), data=data)


@dataclass(slots=True)
class LiveAttempt:
    """What a node has lately heard from the worker of one attempt. Times are monotonic."""

    execution: int
    token: int
    session: int
    # When the attempt was first seen to have ended.
    ended_s: float = math.inf
    # Since when the worker cannot be reached, and whether that is because it serves no output.
    silent_s: float = math.inf
    is_unsupported: bool = False
    # The latest response, or None after silence; when it was requested; and when it has arrived.
    _latest: Chunk | None = None
    _asked_s: float = -math.inf
    _heard_s: float = -math.inf
    # The latest responses with text, oldest first. Together they have at most OUTPUT_CHUNK_MAX_BYTES.
    _recent: deque[Chunk] = field(default_factory=lambda: deque(maxlen=_CACHED_CHUNKS))
    _asking: asyncio.Lock = field(default_factory=asyncio.Lock)

    def may_exceed(self, size: int) -> bool:
        """Whether, by its latest response, the worker has more than `size` bytes, or its handler may write more."""
        return self._latest is not None and (self._latest.size > size or not self._latest.has_ended)

    async def read(self, relay: OutputRelay, offset: int, *, from_end: bool) -> Chunk | None:
        """Returns the output from `offset` on, or None if the worker cannot be reached."""
        async with self._asking:
            # A response from before the attempt's end may lack its last lines.
            if from_end or self._asked_s < self.ended_s < math.inf:
                return await self._ask(relay, offset, from_end)
            latest = self._latest
            if latest and (cached := next((one for one in self._recent if one.offset <= offset < one.end), None)):
                return cached.after(offset)._replace(size=max(cached.size, latest.size), has_ended=latest.has_ended)
            if time.monotonic() < self._heard_s + POLL_S and (latest is None or latest.size <= offset):
                return latest and latest.after(offset)
            return await self._ask(relay, offset, from_end)

    async def _ask(self, relay: OutputRelay, offset: int, from_end: bool) -> Chunk | None:
        request = OutputRequest(token=self.token, execution_id=self.execution, offset=offset, from_end=from_end)
        request.max_bytes = OUTPUT_MAX_BYTES if from_end else OUTPUT_CHUNK_MAX_BYTES
        asked_s = time.monotonic()
        reply = await relay.ask(self.session, request)
        self._asked_s, self._heard_s, self.is_unsupported = asked_s, time.monotonic(), reply.is_unsupported
        if not reply.HasField("chunk"):
            self._latest, self.silent_s = None, min(self.silent_s, asked_s)
            return None
        sent = reply.chunk
        chunk = Chunk(sent.offset, sent.text.encode(), sent.size, sent.has_ended) if sent.is_known else Chunk()
        self._latest, self.silent_s = chunk, math.inf
        if chunk.data:
            self._recent.append(chunk)
        while sum(len(one.data) for one in self._recent) > OUTPUT_CHUNK_MAX_BYTES:
            self._recent.popleft()
        return chunk.after(offset)


@dataclass(slots=True)
class Watch:
    """What the viewers of one execution share."""

    # The latest read of the store.
    state: ExecutionOutput | None = None
    # By token: the two newest attempts whose sessions have been seen. The store has only that of the newest lease.
    live: dict[int, LiveAttempt] = field(default_factory=dict)
    calls: int = 0
    expiry: asyncio.TimerHandle | None = None

    def update(self, execution: int, state: ExecutionOutput) -> None:
        self.state = state
        for attempt in state.attempts:
            if attempt.session and attempt.token not in self.live:
                self.live = dict([*self.live.items()][-1:])
                self.live[attempt.token] = LiveAttempt(execution, attempt.token, attempt.session)
            if not attempt.is_running and (live := self.live.get(attempt.token)):
                live.ended_s = min(live.ended_s, time.monotonic())


class Watches:
    """The watches of one node, by execution. Invariant: a watch has an `expiry` exactly while it has no calls."""

    def __init__(self) -> None:
        self._watches: dict[int, Watch] = {}
        self._calls = 0

    @contextmanager
    def joined(self, execution: int) -> Iterator[Watch]:
        """Raises TooManyRequests."""
        if self._calls >= MAX_CALLS:
            raise TooManyRequests(f"A node serves at most {MAX_CALLS:,} reads of output at once.", limit=str(MAX_CALLS))
        watch = self._watches.setdefault(execution, Watch())
        if watch.expiry is not None:
            watch.expiry.cancel()
        watch.calls, watch.expiry, self._calls = watch.calls + 1, None, self._calls + 1
        try:
            yield watch
        finally:
            watch.calls, self._calls = watch.calls - 1, self._calls - 1
            if not watch.calls and len(self._watches) > MAX_WATCHES:
                del self._watches[execution]
            elif not watch.calls:
                watch.expiry = asyncio.get_running_loop().call_later(_IDLE_S, self._watches.pop, execution)
