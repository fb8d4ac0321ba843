"""The node's side of one worker stream: implements the protocol of worker.proto, independently of gRPC.

It turns the worker's messages into commands for the next round (rounds.py), and queues leases and responses for the
worker. It runs on the event loop, except for the methods that say otherwise.
"""

import asyncio
import itertools
import logging
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import ParamSpec, Protocol

from raftsched.dispatch.fragments import Download, Upload
from raftsched.dispatch.lease_pace import LeasePace
from raftsched.dispatch.lease_planner import has_large_payload
from raftsched.dispatch.output_channel import OutputChannel
from raftsched.dispatch.rounds import Rounds
from raftsched.dispatch.standby_streams import STANDBY_GRANT_TIMEOUT_MS, renewed_with_unlisted
from raftsched.dispatch.worker_hub import WorkerHub, order_stop
from raftsched.dispatch.worker_messages import (
    ack_commands,
    caused_by_suspension,
    claim_command,
    fail_commands,
    lease_message,
    note_commands,
    release_command,
    renew_command,
    started_command,
)
from raftsched.internal.v1 import command_pb2
from raftsched.model import grants
from raftsched.model.errors import (
    Code,
    DisksNearlyFull,
    ProtocolViolation,
    RaftschedError,
    TooManyRequests,
    WrongCluster,
)
from raftsched.model.limits import SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.machine import Machine
from raftsched.state.queries.executions import is_dead_letter_of, stopping_handler
from raftsched.state.results import (
    Acknowledged,
    Leased,
    LeaseEnded,
    Rejected,
    Renewed,
    Result,
    SessionOpened,
    StartsClaimed,
)
from raftsched.v1 import worker_pb2
from raftsched.v1.access_pb2 import Grant

logger = logging.getLogger(__name__)
# The log of executions: failures at INFO, and every batch of leases and acknowledgements at DEBUG.
execution_log = logging.getLogger("raftsched.execution")

# The most commands of one stream that may wait for the quorum. At this number the stream is not read any further, so
# TCP slows the worker down.
MAX_IN_FLIGHT = 256
# A stream that sends more than this is broken or hostile: handling 4,000 messages a second, of one execution each,
# already takes a whole CPU core.
MAX_MESSAGES_PER_S = 4_000
# While a stream has more than MAX_UNREAD unsent messages, the worker's requests for more executions (its *credit*) are
# deferred. If no message has been written for UNREAD_TIMEOUT_S as well, the worker is not reading, and the stream ends.
MAX_UNREAD = 256
UNREAD_TIMEOUT_S = 10.0
# A worker that reads, but far more slowly than it sends, loses its stream at this many unsent messages.
MAX_QUEUED = 50_000
# The most messages in one exchange, in either direction.
MAX_EXCHANGE_MESSAGES = 1_000
# A Release, the command that makes leased executions ready again, is proposed again after this time if it failed with a
# retryable error. At most MAX_RELEASED_AGAIN such retries wait for each stream.
RELEASE_AGAIN_AFTER_S = 0.5
MAX_RELEASED_AGAIN = 256
# To cancel a leased execution, a node first asks the worker to drop it, and then proposes the cancel. The dropped
# execution is released after this time, so that it does not stay leased if that proposal is lost.
RELEASE_DROPPED_AFTER_S = 5.0
# How many of its latest lease tokens a stream remembers, for `has_carried`.
REMEMBERED_TOKENS = 256
# The timeout of a worker's command, and that of an Ack which came in fragments and would be costly to send again.
_TIMEOUT_S, _UPLOADED_TIMEOUT_S = 5.0, 60.0
# How much later than the protocol says a worker's response to a lease may come, before it gets no further leases.
RESPONSE_SLACK_S = 0.5
# A worker without exchanges is asked for a receipt if its stream has been quiet for this long.
_QUIET_S = 0.1
# A worker resends a report almost at once when it is asked to. While the disks are full, it is asked only this late.
FULL_DISKS_RETRY_S = 2.0
# An attempt that has failed because of a suspension becomes a snooze of this length. Nothing is leased meanwhile, so
# the handler runs again only once. A mere refusal of new work spares no attempt: its handler would repeat without end.
FULL_DISKS_SNOOZE_MS = 30_000

P = ParamSpec("P")

_stream_ids = itertools.count(1)


@dataclass(frozen=True, slots=True)
class WorkerSettings:
    """The node's identity, and the timing of the worker protocol.

    A session expires `session_ttl_ms` after its last heartbeat. A lease that the worker's heartbeats still do not list
    after `grant_timeout_ms` is released. A worker reports an attempt as running once it has taken `started_after_ms`.
    """

    node_id: int
    cluster_id: str
    session_ttl_ms: int
    heartbeat_interval_ms: int
    grant_timeout_ms: int
    started_after_ms: int


class StreamCore(Protocol):
    """A stream's interface to the core thread. Its methods are called on the event loop, unless they say otherwise."""

    @property
    def rounds(self) -> Rounds: ...

    @property
    def machine(self) -> Machine: ...

    def was_suspended_lately(self) -> bool: ...

    def submit_on_core(
        self, command: command_pb2.Command, ops: int, on_result: Callable[[Result], None], timeout_s: float
    ) -> None:
        """Proposes a command, and calls `on_result` on the event loop. It is called on the core thread."""
        ...

    async def submit(self, command: command_pb2.Command, ops: int = 1, timeout_s: float = 10.0) -> Result: ...

    def post(self, call: Callable[[], None]) -> None:
        """Runs `call` on the core thread. Calls run in the order in which they were posted."""
        ...

    def post_for_round(self, call: Callable[[], None], *, is_heartbeat: bool) -> None:
        """Like `post`, but `call` may wait until the next round can begin."""
        ...

    def call_on_loop(self, call: Callable[[], None]) -> None:
        """Runs `call` on the event loop, in order. It is called on the core thread."""
        ...

    async def session_exists(self, session: int) -> bool:
        """Whether the session is open, by a linearizable read."""
        ...

    def is_renewal_overdue(self, session: int) -> bool:
        """Whether, by this node's own state, the session has missed a heartbeat and has not expired yet."""
        ...


class WorkerStream:
    """One worker's connection. The caller awaits `hello` for the first message, and `handle` for each later one.

    The caller also writes each `next_message` to the worker, and then calls `written`. All fields belong to the event
    loop, except `_pace`, `_heard_s` and `_known_settings`.

    Invariant: `_idle` is set while `_in_flight` is 0, and `_may_read` while it is below MAX_IN_FLIGHT.
    """

    def __init__(self, core: StreamCore, hub: WorkerHub, settings: WorkerSettings, *, draining: bool = False) -> None:
        # The worker's session, or 0 until `hello` has succeeded.
        self.session = 0
        # The queue needs no bound of its own: the worker gets only as many leases as it has asked for, and only as many
        # responses as it has sent messages. A None ends the stream.
        self.send_queue: asyncio.Queue[worker_pb2.ServerMessage | None] = asyncio.Queue()
        self._id = next(_stream_ids)
        self._core = core
        self._hub = hub
        self._settings = settings
        # Whether the node was already draining when the stream opened.
        self._draining = draining
        # The number of this stream's commands and reads whose results have not arrived.
        self._in_flight = 0
        self._may_read = asyncio.Event()
        self._may_read.set()
        self._idle = asyncio.Event()
        self._idle.set()
        # The error with which the state machine rejected one of the stream's commands. It ends the stream.
        self._refusal: RaftschedError | None = None
        # When a message was last written to the worker, by the event loop's clock.
        self._written_s = asyncio.get_running_loop().time()
        # The credit that is withheld from the lease planner while the send queue is too long.
        self._deferred_credit: worker_pb2.Credit | None = None
        # What the current message asks of the core thread. `_post` passes it on as a whole, so that it joins one round.
        self._for_core: list[Callable[[], None]] = []
        # The number of Release commands that wait to be retried.
        self._releasing_again = 0
        # The start of the current one-second window of MAX_MESSAGES_PER_S. `_window_messages` counts the messages
        # received in it.
        self._window_began_s = 0.0
        self._window_messages = 0
        # The tokens of the latest leases that were sent on this stream.
        self._tokens: deque[int] = deque(maxlen=REMEMBERED_TOKENS)
        # Limits the bytes in flight to the worker. `hello` replaces it.
        self._pace = LeasePace(0, has_receipts=False)
        # When the core thread last got a message of this stream.
        self._heard_s = 0.0
        # The job settings that the worker knows, with their indexes. It is None exactly if the worker uses no
        # exchanges.
        self._known_settings: dict[bytes, int] | None = None
        # Every renewal repeats these fields of the Hello, which the row of a session from an earlier release may lack.
        self._claims_starts, self._run_grace_ms = False, 0
        self._is_standby = False
        # The lease and the Ack that travel in fragments, if the worker uses those.
        self._uses_fragments = False
        self._download: Download | None = None
        self._upload: Upload | None = None
        # None unless the worker serves live output.
        self.output: OutputChannel | None = None
        # False once the worker can send no more messages.
        self._is_reading = True
        # Whether `next_message` has reached the end of the stream.
        self._has_ended = False
        self._now_s = asyncio.get_running_loop().time
        self.worker = ""
        # The worker's grant if it is restricted to a namespace or to certain queues, and None otherwise.
        self._grant: Grant | None = None
        # The namespace that the worker serves, or "" for all.
        self._namespace = ""

    @property
    def uses_exchanges(self) -> bool:
        return self._known_settings is not None

    def release(self, token: int, execution: int) -> None:
        """Releases an execution on the worker's behalf."""
        released = worker_pb2.LeasedExecutions(token=token, execution_ids=[execution])
        self._release(*release_command(worker_pb2.Release(leases=[released])))

    def has_carried(self, token: int) -> bool:
        """Whether the lease with this token was recently sent on this stream."""
        return token in self._tokens

    def send(self, message: worker_pb2.ServerMessage) -> None:
        self.send_queue.put_nowait(message)

    def end(self) -> None:
        """Ends the stream after the queued messages."""
        self.send_queue.put_nowait(None)

    async def next_message(self) -> worker_pb2.ServerMessage | None:
        """Waits for the next message to the worker, or returns None at the end of the stream.

        An exchange takes all that is queued, up to the first lease, which alone may be nearly as large as gRPC allows.
        """
        message = None if self._has_ended else await self.send_queue.get()
        if message is None or self._known_settings is None or message.HasField("welcome"):
            return message
        envelope = worker_pb2.ServerMessage()
        envelope.exchange.interval_ms = self._core.rounds.pacing.interval_ms
        parts = envelope.exchange.messages
        while message is not None:
            # `append` would serialize and parse the message.
            parts.add().CopyFrom(message)
            if self.send_queue.empty() or message.HasField("lease_batch") or len(parts) == MAX_EXCHANGE_MESSAGES:
                return envelope
            message = self.send_queue.get_nowait()
        self._has_ended = True
        return envelope

    async def hello(
        self, message: worker_pb2.WorkerMessage, grant: Grant | None = None, *, adopts_until_ms: float = 0
    ) -> bool:
        """Handles the first message, which opens or joins a session.

        Returns False, and ends the stream, if the session to join is not open, has another namespace, or has queues
        that `grant` does not cover. A session without a namespace is first restricted to the worker's, and keeps its
        leases. A grant for one namespace may do that only to a session that was opened by `adopts_until_ms`.
        """
        self._grant = grant if grant is not None and grants.is_confined(grant) else None
        if message.WhichOneof("message") != "hello":
            raise ProtocolViolation("the first message of a stream must be hello", field="hello")
        hello = message.hello
        self.worker, self._namespace = hello.worker, grants.served_namespace(hello.served_namespace, grant)
        if hello.cluster_id not in ("", self._settings.cluster_id):
            raise WrongCluster(field="hello.cluster_id", this_cluster=self._settings.cluster_id)
        if hello.session:
            exists = self._may_join_at_once(hello) or await self._core.session_exists(hello.session)
            if exists:
                await self._adopt(hello.session, hello.queues, adopts_until_ms)
            if not exists or not self._may_join(hello.session, hello.queues):
                lost = worker_pb2.SessionLost(reason="the session is unknown or has expired")
                self.send(worker_pb2.ServerMessage(session_lost=lost))
                self.end()
                return False
            await self._set_queues(hello.session, hello.queues)
            self.session = hello.session
        else:
            self.session = await self._open_session(hello)
        self.output = OutputChannel(self.send) if hello.serves_output else None
        self._hub.add(self)
        session, queues, handlers = self.session, tuple(hello.queues), frozenset(hello.handlers)
        settings = self._settings
        self._pace = LeasePace(settings.heartbeat_interval_ms / 1000, has_receipts=hello.sends_receipts)
        self._known_settings = {} if hello.uses_exchanges else None
        self._uses_fragments, self._claims_starts = hello.uses_fragments, hello.claims_starts
        self._run_grace_ms, self._is_standby = hello.run_grace_ms, hello.is_standby
        add = partial(
            self._core.rounds.planner.open,
            uses_exchanges=hello.uses_exchanges,
            takes_large=hello.accepts_large_payloads,
            pool=(hello.slot_pool, partial(self._on_leased, is_pooled=True)) if hello.HasField("slot_pool") else None,
        )
        if hello.is_standby:
            self._core.post(partial(self._core.rounds.planner.note_absent, [session]))
        else:
            self._core.post(partial(add, self._id, session, queues, self._on_leased, handlers))
            self._core.post(self._limit_size)
        welcome = worker_pb2.Welcome(
            session=session,
            node=settings.node_id,
            session_ttl_ms=settings.session_ttl_ms,
            heartbeat_interval_ms=settings.heartbeat_interval_ms,
            started_after_ms=settings.started_after_ms,
            cluster_id=settings.cluster_id,
            uses_exchanges=hello.uses_exchanges,
            uses_fragments=hello.uses_fragments,
        )
        self.send(worker_pb2.ServerMessage(welcome=welcome))
        if self._draining:
            self.send(worker_pb2.ServerMessage(drain=worker_pb2.Drain()))
        logger.info("worker connected", extra={"worker": hello.worker, "session": session, "queues": queues})
        return True

    def _may_join_at_once(self, hello: worker_pb2.Hello) -> bool:
        """Whether the Hello can be accepted without a quorum. Refusing it, or changing its session, always needs one.

        Workers replace their streams during a long election (rule W26), and have no time then to wait for a quorum
        twice. A Welcome renews nothing, so it does no harm if the session has just ended: SessionLost follows.
        """
        row = self._core.machine.sessions.get(hello.session) if self._core.is_renewal_overdue(hello.session) else None
        return row is not None and set(row.queues) == set(hello.queues) and self._may_join(hello.session, hello.queues)

    def _may_join(self, session: int, queues: Sequence[str]) -> bool:
        """Whether an existing session has this stream's namespace, and only queues that its grant covers.

        The grant need not be the one that opened the session, so a worker keeps its session when its access token is
        rotated.
        """
        if self._namespace and self._namespace != self._core.machine.handlers_of(session).namespace:
            return False
        return self._covers_queues(session, queues)

    def _covers_queues(self, session: int, queues: Sequence[str]) -> bool:
        if (grant := self._grant) is None:
            return True
        row = self._core.machine.sessions.get(session)
        # The queues that the Hello names need no check here, because api/access/guard.py has already checked them.
        return row is not None and all(queue in queues or grants.allows_queue(grant, queue) for queue in row.queues)

    async def _adopt(self, session: int, queues: Sequence[str], until_ms: float) -> None:
        """Restricts a session that has no namespace to that of this stream.

        Such a session was opened without a token, or by a node that ignores `Hello.served_namespace`.
        """
        machine = self._core.machine
        if not self._namespace or (row := machine.sessions.get(session)) is None:
            return
        if self._grant is not None and self._grant.namespace and row.opened_ms > until_ms:
            return
        if machine.handlers_of(session).namespace or not self._covers_queues(session, queues):
            return
        restrict = command_pb2.RestrictSession(session=session, namespace=self._namespace)
        if isinstance(result := await self._core.submit(command_pb2.Command(restrict_session=restrict)), Rejected):
            raise result.error

    async def _set_queues(self, session: int, queues: Sequence[str]) -> None:
        """Stores the queues of a later Hello, if they have changed."""
        row = self._core.machine.sessions.get(session)
        if row is None or set(row.queues) == set(queues):
            return
        change = command_pb2.SetSessionQueues(session=session, queues=queues)
        async with self._hub.admission:
            result = await self._core.submit(command_pb2.Command(set_session_queues=change))
        if isinstance(result, Rejected):
            raise result.error

    async def _open_session(self, hello: worker_pb2.Hello) -> int:
        open_session = command_pb2.OpenSession(
            worker=hello.worker, queues=hello.queues, ttl_ms=self._settings.session_ttl_ms, namespace=self._namespace
        )
        open_session.claims_starts, open_session.run_grace_ms = hello.claims_starts, hello.run_grace_ms
        async with self._hub.admission:
            result = await self._core.submit(command_pb2.Command(open_session=open_session))
        if isinstance(result, Rejected):
            raise result.error
        if not isinstance(result, SessionOpened):
            raise TypeError(f"OpenSession yielded {result!r}")
        return result.session

    async def wait_until_idle(self) -> None:
        """Returns once none of the worker's messages is waiting for the quorum. Call it after the last one."""
        self._abandon_download()
        await self._idle.wait()

    def closed(self) -> None:
        """Cleans up after the connection has closed. The leases stay with the session."""
        if self.session:
            self._hub.remove(self)
            self._abandon_download()
            self._end_upload()
            self._core.post(lambda: self._core.rounds.planner.close(self._id))
            logger.info("worker disconnected", extra={"worker": self.worker, "session": self.session})

    async def handle(self, message: worker_pb2.WorkerMessage) -> None:
        """Handles one message after Hello.

        Raises ProtocolViolation, or TooManyRequests if the worker floods the stream.
        """
        if self._refusal is not None:
            raise self._refusal
        self._count_message()
        self._refuse_if_unread()
        parts = message.exchange.messages[:] if message.HasField("exchange") else [message]
        if not 1 <= len(parts) <= MAX_EXCHANGE_MESSAGES:
            raise ProtocolViolation(f"must have 1–{MAX_EXCHANGE_MESSAGES:,} items", field="exchange.messages")
        try:
            for part in parts:
                if not self._may_read.is_set():
                    self._post()
                    await self._may_read.wait()
                self._handle_part(part)
        finally:
            self._post(is_message=True, is_heartbeat=len(parts) == 1 and parts[0].HasField("heartbeat"))

    def _post(self, *, is_message: bool = False, is_heartbeat: bool = False) -> None:
        def run() -> None:
            if is_message:
                self._heard_s = self._now_s()
                self._core.rounds.planner.note_response(self._id)
            for call in calls:
                call()

        calls, self._for_core = self._for_core, []
        if calls:
            self._core.post_for_round(run, is_heartbeat=is_heartbeat)

    def _handle_part(self, message: worker_pb2.WorkerMessage) -> None:
        kind = message.WhichOneof("message")
        if kind == "ack":
            self._ack(message.ack)
        elif kind == "credit":
            self._credit(message.credit)
        elif kind == "fail":
            self._fail(message.fail)
        elif kind == "heartbeat":
            self._heartbeat(message.heartbeat)
        elif kind == "started":
            self._started(message.started)
        elif kind == "claim_starts":
            self._submit_results([claim_command(self.session, message.claim_starts)], message.claim_starts.sequence)
        elif kind == "release":
            self._submit_release(*release_command(message.release))
        elif kind == "cancel_answer":
            self._cancel_answer(message.cancel_answer)
        elif kind == "receipt":
            self._for_core.append(partial(self._on_receipt, message.receipt.token, self._now_s()))
        elif kind == "fragment":
            self._continue_upload(message.fragment)
        elif kind == "fragment_receipt":
            self._continue_download()
        else:
            self._handle_rare(message, kind)

    def _handle_rare(self, message: worker_pb2.WorkerMessage, kind: str | None) -> None:
        if kind == "goodbye":
            close = command_pb2.CloseSession(session=self.session, all_reported=message.goodbye.all_reported)
            self._submit(command_pb2.Command(close_session=close), 1, lambda _result: self.end())
        elif kind == "output_chunk" and self.output is not None:
            self.output.receive(message.output_chunk)
        elif kind == "hello":
            raise ProtocolViolation("hello may be sent once, as the first message", field="hello")
        elif kind == "exchange":
            raise ProtocolViolation("an exchange cannot contain another", field="exchange.messages")
        else:
            raise ProtocolViolation("the message is empty or of a kind this node does not know", field="message")

    def _ack(self, ack: worker_pb2.Ack, *, is_uploaded: bool = False) -> None:
        if (newest := max([one.token for one in ack.leases[:]], default=0)) in reversed(self._tokens):
            self._pace.reported_token = newest
        notes = note_commands(ack.notes, "ack.notes")
        ends = ack_commands(ack) if ack.leases or not notes else []
        self._submit_results(notes + ends, ack.sequence, is_uploaded=is_uploaded)
        if execution_log.isEnabledFor(logging.DEBUG):
            for completed in ack.leases:
                self._log_executions("acknowledged", completed.token, completed.execution_ids)

    def _fail(self, fail: worker_pb2.Fail) -> None:
        if self._core.was_suspended_lately():
            for failure in caused_by_suspension(fail):
                failure.snooze, failure.retry_after_ms = True, FULL_DISKS_SNOOZE_MS
        notes = note_commands(fail.notes, "fail.notes")
        watched = fail.failures if fail.wants_dead_letters else ()
        self._submit_results(notes + fail_commands(fail), fail.sequence, watched)
        self._hub.failure_log.add(self.session, self.worker, fail.failures)

    def _continue_upload(self, fragment: worker_pb2.Fragment) -> None:
        if self._upload is None:
            interval_s = self._settings.heartbeat_interval_ms / 1000
            self._upload = Upload(fragment, self._hub.upload_budget, self.send, interval_s)
        elif (ack := self._upload.add(fragment)) is not None:
            self._ack(ack, is_uploaded=True)

    def _end_upload(self) -> None:
        if self._upload is not None:
            self._upload.end()
            self._upload = None

    def _continue_download(self) -> None:
        if self._download is None:
            raise ProtocolViolation("no fragment awaits a receipt", field="fragment_receipt")
        if self._download.unsent:
            self.send(self._download.next_fragment())
        else:
            self._download = None
            self._for_core.append(partial(self._core.rounds.planner.note_sending, self._id, 0))

    def _abandon_download(self) -> None:
        """Releases a lease that cannot arrive any more, so that it does not count as lost."""
        download, self._download, self._is_reading = self._download, None, False
        if download is not None and download.unsent:
            self._release(*release_command(worker_pb2.Release(leases=[download.lease])))

    def written(self) -> None:
        """Records that a message was written, and passes on deferred credit once the send queue is short."""
        self._written_s = asyncio.get_running_loop().time()
        if self._deferred_credit is not None and self.send_queue.qsize() <= MAX_UNREAD:
            self._credit(self._deferred_credit)
            self._post()

    def _refuse_if_unread(self) -> None:
        if (unread := self.send_queue.qsize()) > MAX_QUEUED:
            raise TooManyRequests(f"more than {MAX_QUEUED:,} messages to the worker are unread", field="stream")
        if unread > MAX_UNREAD and asyncio.get_running_loop().time() - self._written_s > UNREAD_TIMEOUT_S:
            raise TooManyRequests(
                f"{unread} messages to the worker are unread, and it has read none for {UNREAD_TIMEOUT_S:g} s",
                field="stream",
            )

    def _count_message(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if now_s - self._window_began_s >= 1.0:
            self._window_began_s = now_s
            self._window_messages = 0
        self._window_messages += 1
        if self._window_messages > MAX_MESSAGES_PER_S:
            raise TooManyRequests(
                f"more than {MAX_MESSAGES_PER_S} messages in a second; put more executions into each", field="stream"
            )

    def _track_in_flight(self, callback: Callable[P, None]) -> Callable[P, None]:
        """Counts one operation as in flight. Returns a wrapper of `callback` that ends the count."""
        self._in_flight += 1
        self._idle.clear()
        if self._in_flight >= MAX_IN_FLIGHT:
            self._may_read.clear()

        def on_done(*args: P.args, **kwargs: P.kwargs) -> None:
            self._in_flight -= 1
            if self._in_flight < MAX_IN_FLIGHT:
                self._may_read.set()
            callback(*args, **kwargs)
            if not self._in_flight:
                self._idle.set()

        return on_done

    def _submit(
        self, command: command_pb2.Command, ops: int, on_result: Callable[[Result], None], timeout_s: float = _TIMEOUT_S
    ) -> None:
        if self._grant is not None:
            command.session = self.session
        self._for_core.append(
            partial(self._core.submit_on_core, command, ops, self._track_in_flight(on_result), timeout_s)
        )

    def _credit(self, credit: worker_pb2.Credit) -> None:
        if credit.withdraw:
            if self._deferred_credit is not None:
                self._deferred_credit.total = min(self._deferred_credit.total, credit.total)
                self._deferred_credit.pool_total = credit.pool_total
                self._deferred_credit.ClearField("slots")
        elif self.send_queue.qsize() > MAX_UNREAD:
            # The worker gets no further leases until it has read some of its messages.
            self._deferred_credit = credit
            return
        else:
            self._deferred_credit = None
        change = self._core.rounds.planner.credit
        slots, pool = credit.slots if credit.HasField("slots") else None, (credit.pool_total, credit.pool_prefetch)
        self._for_core.append(
            partial(change, self._id, credit.total, credit.prefetch, withdraw=credit.withdraw, slots=slots, pool=pool)
        )

    def _submit_results(
        self,
        parts: Sequence[tuple[command_pb2.Command, int]],
        sequence: int,
        watched: Sequence[worker_pb2.Failure] = (),
        *,
        is_uploaded: bool = False,
    ) -> None:
        """Proposes the commands of one Ack, Fail or ClaimStarts, and sends a single Confirm once all have a result.

        The Confirm also says which of the `watched` failures have become dead letters.
        """
        confirm = worker_pb2.Confirm(sequence=sequence)
        waiting = len(parts)

        def on_result(result: Result) -> None:
            nonlocal waiting
            waiting -= 1
            if isinstance(result, Acknowledged):
                confirm.stale_execution_ids.extend(result.stale)
            elif isinstance(result, StartsClaimed):
                confirm.starts.extend(result.outcomes[0])
            elif isinstance(result, Rejected) and not _may_be_repeated(result.error):
                self._refuse(self._refusal or result.error)
            else:
                confirm.retry = True
            if waiting or self._refusal is not None:
                return
            if is_uploaded:
                self._end_upload()
            if confirm.retry:
                # A command for the worker's report has failed, so this Confirm asks the worker to resend the whole
                # report. The stale results, whose lease had ended, are left for the Confirm of that retry to list.
                confirm.ClearField("stale_execution_ids")
            if watched and not confirm.retry:
                self._confirm_with_dead_letters(confirm, watched)
            elif confirm.retry and isinstance(result, Rejected) and isinstance(result.error, DisksNearlyFull):
                message = worker_pb2.ServerMessage(confirm=confirm)
                asyncio.get_running_loop().call_later(FULL_DISKS_RETRY_S, self.send, message)
            else:
                self.send(worker_pb2.ServerMessage(confirm=confirm))

        for part, part_ops in parts:
            self._submit(part, part_ops, on_result, _UPLOADED_TIMEOUT_S if is_uploaded else _TIMEOUT_S)
        self._for_core.append(partial(self._core.rounds.note_busy, self._id))

    def _confirm_with_dead_letters(self, confirm: worker_pb2.Confirm, watched: Sequence[worker_pb2.Failure]) -> None:
        send = self._track_in_flight(lambda: self.send(worker_pb2.ServerMessage(confirm=confirm)))

        def find_dead_letters() -> None:
            view = self._core.machine.view()
            for failure in watched:
                if is_dead_letter_of(view, failure.execution_id, self.session, failure.token):
                    confirm.dead_letters.add(token=failure.token, execution_ids=[failure.execution_id])
            self._core.call_on_loop(send)

        self._core.post(find_dead_letters)

    def _release(self, command: command_pb2.Command, ops: int) -> None:
        self._submit_release(command, ops)
        self._post()

    def _submit_release(self, command: command_pb2.Command, ops: int) -> None:
        """Proposes a Release, and repeats it after each retryable error, even after the stream has ended.

        It gives up if MAX_RELEASED_AGAIN other retries are waiting already. The worker cannot retry it: it gets no
        response, and assumes that the release has arrived once a later heartbeat is confirmed.
        """

        def again() -> None:
            self._releasing_again -= 1
            self._release(command, ops)

        def on_result(result: Result) -> None:
            failed = isinstance(result, Rejected) and _may_be_repeated(result.error)
            if failed and self._releasing_again < MAX_RELEASED_AGAIN:
                self._releasing_again += 1
                asyncio.get_running_loop().call_later(RELEASE_AGAIN_AFTER_S, again)

        self._submit(command, ops, on_result)

    def _cancel_answer(self, response: worker_pb2.CancelAnswer) -> None:
        leased = self._hub.on_response(self.session, response.question, response.begun)
        if leased is not None and not response.begun:
            asyncio.get_running_loop().call_later(RELEASE_DROPPED_AFTER_S, self.release, leased.token, leased.execution)

    def _refuse(self, error: RaftschedError) -> None:
        """Ends the stream with the error for which the state machine rejected its command."""
        self._refusal = error
        self.end()

    @property
    def refusal(self) -> RaftschedError | None:
        """The error with which the stream ends, if the worker is at fault."""
        return self._refusal

    def _heartbeat(self, heartbeat: worker_pb2.Heartbeat) -> None:
        def respond_on_core() -> None:
            message = renewed_with_unlisted(self._core.machine.view(), self.session, heartbeat)
            self._core.call_on_loop(partial(self.send, message))

        def on_result(result: Result) -> None:
            if isinstance(result, Renewed) and self.session in result.lost:
                self._hub.session_ended(self.session, "the session has expired")
            elif isinstance(result, Renewed) and self._is_standby:
                self._core.post(respond_on_core)
            elif isinstance(result, Renewed):
                self.send(worker_pb2.ServerMessage(renewed=worker_pb2.Renewed(sequence=heartbeat.sequence)))
            # If the renewal of the session failed otherwise, for example by a timeout, the worker gets no response. It
            # sends another heartbeat, or stops its handlers before its session can expire.

        has_unread = self._is_standby or heartbeat.has_unread
        grant_timeout_ms = STANDBY_GRANT_TIMEOUT_MS if has_unread else self._settings.grant_timeout_ms
        command = renew_command(self.session, heartbeat, grant_timeout_ms)
        renewal = command.renew.sessions[0]
        renewal.claims_starts, renewal.run_grace_ms = self._claims_starts, self._run_grace_ms
        self._submit(command, 1, on_result)

    def _started(self, started: worker_pb2.Started) -> None:
        """A worker repeats Started after it has lost a stream, and with it perhaps an order to stop."""
        command, ops = started_command(started)

        def respond_on_core(stale: Sequence[int]) -> None:
            token_of = {execution: lease.token for lease in started.leases for execution in lease.execution_ids}
            view = self._core.machine.view()
            for execution in stale:
                if handler := stopping_handler(view, execution, self.session, token := token_of[execution]):
                    ended = LeaseEnded.repeated_for(handler)
                else:
                    ended = LeaseEnded(self.session, token, [execution], worker_pb2.CANCEL_REASON_LEASE_LOST)
                self._core.call_on_loop(partial(order_stop, self, ended, execution))

        def on_result(result: Result) -> None:
            if isinstance(result, Acknowledged) and result.stale:
                self._core.post(partial(respond_on_core, result.stale))

        self._submit(command, ops, on_result)

    def _log_executions(self, event: str, token: int, executions: Sequence[int], **more: object) -> None:
        execution_log.debug(
            event,
            extra={"session": self.session, "worker": self.worker, "token": token, "executions": list(executions)}
            | more,
        )

    def _on_leased(self, leased: Leased, *, is_pooled: bool = False) -> None:
        """Receives a granted lease on the core thread, and passes it to the event loop for sending."""
        message, size_bytes = lease_message(leased, self._known_settings, self._core.machine.level)
        batch = message.lease_batch
        batch.is_pooled = is_pooled
        now_s = self._now_s()
        # A worker with exchanges soon reports on each lease through its home, with an outcome, a Started or a Release.
        # Other workers may report through any node.
        probes = not self.uses_exchanges and now_s - self._heard_s >= _QUIET_S
        batch.wants_receipt = self._pace.sent(leased.token, len(leased.executions), size_bytes, now_s, probes=probes)
        if self.uses_exchanges or batch.wants_receipt:
            due_ms = self._settings.started_after_ms + 2 * self._core.rounds.pacing.interval_ms
            self._core.rounds.planner.await_response(self._id, due_ms / 1000 + RESPONSE_SLACK_S)
        if is_fragmented := size_bytes > SMALL_PAYLOAD_MAX_BYTES and self._uses_fragments and has_large_payload(leased):
            self._core.rounds.planner.note_sending(self._id, size_bytes)
        self._limit_size()
        self._core.rounds.note_busy(self._id)
        self._core.call_on_loop(partial(self._send_lease, leased, message, is_fragmented))

    def _on_receipt(self, token: int, arrived_s: float) -> None:
        """Handles a worker's receipt for a batch, on the core thread."""
        self._pace.received(token, arrived_s)
        self._limit_size()

    def _limit_size(self) -> None:
        self._core.rounds.planner.limit_size(self._id, *self._pace.limits())

    def _send_lease(self, leased: Leased, message: worker_pb2.ServerMessage, is_fragmented: bool) -> None:
        if execution_log.isEnabledFor(logging.DEBUG):
            self._log_executions("leased", leased.token, leased.executions, jobs=list(leased.jobs))
        self._tokens.append(leased.token)
        if not is_fragmented:
            self.send(message)
            return
        self._download = Download(message, self._settings.heartbeat_interval_ms / 1000)
        if self._is_reading:
            self._continue_download()
        else:
            self._abandon_download()


def _may_be_repeated(error: RaftschedError) -> bool:
    return error.code in (Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED, Code.DEADLINE_EXCEEDED)
