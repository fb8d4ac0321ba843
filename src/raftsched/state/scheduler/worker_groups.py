"""The handlers of open sessions. A crew is all sessions that serve one queue with one set of handlers."""

from collections.abc import Collection, Mapping

from raftsched.model.handler_sets import ANY_HANDLER, HandlerSet
from raftsched.store import keys, rows
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta.meta_keys import META_SESSION_NAMESPACE
from raftsched.store.queues.handler_rows import HandlersRow
from raftsched.store.writer import Writer

_ANY = HandlersRow(ANY_HANDLER)


class WorkerGroups:
    """Used on the core thread; the methods that only read may be called from any."""

    def __init__(self, writer: Writer, sessions: Mapping[int, rows.SessionRow]) -> None:
        self._writer = writer
        self._table = writer.tables.session_handlers
        self._sessions = sessions
        self._rows = {keys.unpack_id(key): HandlersRow.unpack(value) for key, value in writer.cursor(self._table)}
        # The handlers of the sessions that are kept to a namespace.
        self._restricted: dict[int, HandlerSet] = {}
        for key, namespace in with_prefix(writer, writer.tables.meta, META_SESSION_NAMESPACE):
            self._restrict(keys.unpack_id(key.removeprefix(META_SESSION_NAMESPACE)), namespace.decode())
        # Sessions by queue and handlers; nothing is empty.
        self._members: dict[str, dict[HandlerSet, set[int]]] = {}
        # Answers of `newest` since a session last joined or left.
        self._newest: dict[tuple[str, HandlerSet], int] = {}
        for session in sessions:
            self.join(session)

    @property
    def queues(self) -> Collection[str]:
        """The queues that some session serves."""
        return self._members.keys()

    def serving(self, queue: str) -> tuple[HandlerSet, ...]:
        """The handlers of each crew of a queue."""
        return tuple(self._members.get(queue, ()))

    def members(self, queue: str, handlers: HandlerSet) -> Collection[int]:
        return self._members.get(queue, {}).get(handlers, ())

    def newest(self, queue: str, handlers: HandlerSet) -> int:
        """The session of a crew that was opened last. Core thread only."""
        if (queue, handlers) not in self._newest:
            self._newest[queue, handlers] = max(self.members(queue, handlers))
        return self._newest[queue, handlers]

    def count(self, queue: str) -> int:
        """The number of sessions that serve a queue."""
        return sum(map(len, list(self._members.get(queue, {}).values())))

    def sessions_of(self, queue: str, handler: str = "", namespace: str = "") -> list[int]:
        """The sessions that serve a queue, and have the handler and the namespace if these are given."""
        found: list[int] = []
        for handlers in self.serving(queue):
            if (not handler or handler in handlers) and (not namespace or handlers.serves(namespace)):
                found += self.members(queue, handlers)
        return found

    def row_of(self, session: int) -> HandlersRow:
        return self._rows.get(session, _ANY)

    def handlers_of(self, session: int) -> HandlerSet:
        return self._restricted.get(session) or self.row_of(session).handlers

    def restrict_to_namespace(self, session: int, namespace: str) -> None:
        """Keeps a session to a namespace, before it joins."""
        self._writer.put(self._writer.tables.meta, META_SESSION_NAMESPACE + keys.pack_id(session), namespace.encode())
        self._restrict(session, namespace)

    def _restrict(self, session: int, namespace: str) -> None:
        named = self.row_of(session).handlers
        self._restricted[session] = HandlerSet(named.names, all_but=named.all_but, namespace=namespace)

    def join(self, session: int) -> None:
        """Adds a session that has been opened."""
        self._newest.clear()
        for queue in self._sessions[session].queues:
            self._members.setdefault(queue, {}).setdefault(self.handlers_of(session), set()).add(session)

    def end(self, session: int) -> None:
        """Removes a session that is about to end, and its rows."""
        self._leave(session)
        if self._restricted.pop(session, None) is not None:
            self._writer.delete(self._writer.tables.meta, META_SESSION_NAMESPACE + keys.pack_id(session))

    def _leave(self, session: int) -> None:
        self._newest.clear()
        handlers = self.handlers_of(session)
        for queue in set(self._sessions[session].queues):
            worker_groups = self._members[queue]
            worker_groups[handlers].remove(session)
            if not worker_groups[handlers]:
                del worker_groups[handlers]
            if not worker_groups:
                del self._members[queue]
        if self._rows.pop(session, None) is not None:
            self._writer.delete(self._table, keys.pack_id(session))

    def change(self, session: int, row: HandlersRow | None) -> None:
        """Gives an open session other handlers; None: any."""
        self._leave(session)
        if row is not None:
            self._rows[session] = row
            self._writer.put(self._table, keys.pack_id(session), row.pack())
        if session in self._restricted:
            self._restrict(session, self._restricted[session].namespace)
        self.join(session)
