"""Tracks which handlers each open session has, and groups the sessions by them.

A worker group is the set of sessions that serve one queue with the same handlers, and with the same namespace if they
are restricted to one. Either all or none of them accept large payloads. The scheduler leases a group only executions
that it can run. A session that has not named its handlers counts as having all of them.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager

from raftsched.model.handler_sets import ANY_HANDLER, HandlerSet
from raftsched.store import keys, rows
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_SESSION_LARGE, META_SESSION_NAMESPACE
from raftsched.store.queues.handler_rows import HandlersRow
from raftsched.store.writer import Writer

_ANY = HandlersRow(ANY_HANDLER)


class WorkerGroups:
    """The worker groups of all queues.

    The commands that open, change and close sessions update it on the core thread. Other threads may call the methods
    that only read, except `newest`.

    Invariant: each open session is in `_members` once for each of its `served_queues`, under `handlers_of(session)`.
    """

    def __init__(self, writer: Writer, sessions: Mapping[int, rows.SessionRow]) -> None:
        self._writer = writer
        self._table = writer.tables.session_handlers
        # The open sessions. The state machine owns and changes this mapping.
        self._sessions = sessions
        # A copy of the table `session_handlers`. A session without a row accepts any handler.
        self._rows = {keys.unpack_id(key): HandlersRow.unpack(value) for key, value in writer.cursor(self._table)}
        # For each session that is restricted to one namespace or accepts large payloads: its handlers, with that added.
        self._qualified: dict[int, HandlerSet] = {}
        for key, namespace in with_prefix(writer, writer.tables.meta, META_SESSION_NAMESPACE):
            self._qualify(keys.unpack_id(key.removeprefix(META_SESSION_NAMESPACE)), namespace.decode())
        for key, _ in with_prefix(writer, writer.tables.meta, META_SESSION_LARGE):
            self._qualify(keys.unpack_id(key.removeprefix(META_SESSION_LARGE)), takes_large=True)
        # The sessions by queue and handlers. Invariant: no inner dict or set is empty.
        self._members: dict[str, dict[HandlerSet, set[int]]] = {}
        # Caches the results of `newest`. It is cleared whenever a session joins or leaves.
        self._newest: dict[tuple[str, HandlerSet], int] = {}
        # Called with each session that has joined its groups.
        self.on_join: Callable[[int], None] = lambda _: None
        for session in sessions:
            self.join(session)

    @property
    def queues(self) -> Collection[str]:
        """The names of the queues that at least one session serves."""
        return self._members.keys()

    def serving(self, queue: str) -> tuple[HandlerSet, ...]:
        """Returns the handlers of each worker group that serves a queue."""
        return tuple(self._members.get(queue, ()))

    def members(self, queue: str, handlers: HandlerSet) -> Collection[int]:
        return self._members.get(queue, {}).get(handlers, ())

    def newest(self, queue: str, handlers: HandlerSet) -> int:
        """Returns the most recently opened session of a worker group. Only the core thread may call it."""
        if (queue, handlers) not in self._newest:
            self._newest[queue, handlers] = max(self.members(queue, handlers))
        return self._newest[queue, handlers]

    def count(self, queue: str) -> int:
        """Returns the number of sessions that serve a queue."""
        return sum(map(len, list(self._members.get(queue, {}).values())))

    def sessions_of(self, queue: str, handler: str = "", namespace: str = "") -> list[int]:
        """Returns the sessions that serve a queue. A non-empty `handler` or `namespace` filters them further."""
        found: list[int] = []
        for handlers in self.serving(queue):
            if (not handler or handler in handlers) and (not namespace or handlers.serves(namespace)):
                found += self.members(queue, handlers)
        return found

    def row_of(self, session: int) -> HandlersRow:
        return self._rows.get(session, _ANY)

    def handlers_of(self, session: int) -> HandlerSet:
        return self._qualified.get(session) or self.row_of(session).handlers

    def restrict_to_namespace(self, session: int, namespace: str) -> None:
        """Restricts a session to the executions of one namespace. Call it before `join`."""
        self._writer.put(self._writer.tables.meta, META_SESSION_NAMESPACE + keys.pack_id(session), namespace.encode())
        self._qualify(session, namespace)

    @contextmanager
    def regrouping(self, session: int) -> Iterator[None]:
        """Surrounds a change that moves a joined session to other groups. The session keeps its handlers."""
        row = self._rows.get(session)
        self._leave(session)
        yield
        self._join_with(session, row)

    def restrict_joined(self, session: int, namespace: str) -> None:
        """Like `restrict_to_namespace`, for a session that has already joined its groups."""
        with self.regrouping(session):
            self.restrict_to_namespace(session, namespace)

    def accept_large_payloads(self, session: int) -> None:
        """Lets a session that has joined its groups lease large payloads."""
        with self.regrouping(session):
            self._writer.put(self._writer.tables.meta, META_SESSION_LARGE + keys.pack_id(session), b"")
            self._qualify(session, takes_large=True)

    def _qualify(self, session: int, namespace: str = "", *, takes_large: bool = False) -> None:
        """Rebuilds the session's item of `_qualified`. An argument that is not given keeps its value."""
        named, before = self.row_of(session).handlers, self.handlers_of(session)
        namespace, takes_large = namespace or before.namespace, takes_large or before.takes_large
        self._qualified[session] = HandlerSet(
            named.names, all_but=named.all_but, namespace=namespace, takes_large=takes_large
        )

    def join(self, session: int) -> None:
        """Adds a newly opened session to the worker group of each of its queues."""
        self._newest.clear()
        for queue in self._sessions[session].served_queues:
            self._members.setdefault(queue, {}).setdefault(self.handlers_of(session), set()).add(session)
        self.on_join(session)

    def end(self, session: int) -> None:
        """Removes a session from its groups, and deletes the stored rows with its handlers and its namespace.

        Call it while the session is still listed as open.
        """
        self._leave(session)
        handlers = self._qualified.pop(session, ANY_HANDLER)
        if handlers.takes_large:
            self._writer.delete(self._writer.tables.meta, META_SESSION_LARGE + keys.pack_id(session))
        if handlers.namespace:
            self._writer.delete(self._writer.tables.meta, META_SESSION_NAMESPACE + keys.pack_id(session))

    def _leave(self, session: int) -> None:
        self._newest.clear()
        handlers = self.handlers_of(session)
        for queue in set(self._sessions[session].served_queues):
            worker_groups = self._members[queue]
            worker_groups[handlers].remove(session)
            if not worker_groups[handlers]:
                del worker_groups[handlers]
            if not worker_groups:
                del self._members[queue]
        if self._rows.pop(session, None) is not None:
            self._writer.delete(self._table, keys.pack_id(session))

    def change(self, session: int, row: HandlersRow | None) -> None:
        """Replaces the handlers of an open session. With None, the session accepts any handler."""
        self._leave(session)
        self._join_with(session, row)

    def _join_with(self, session: int, row: HandlersRow | None) -> None:
        if row is not None:
            self._rows[session] = row
            self._writer.put(self._table, keys.pack_id(session), row.pack())
        if session in self._qualified:
            self._qualify(session)
        self.join(session)
