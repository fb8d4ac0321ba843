"""The handlers that a worker can run."""

import hashlib
from collections.abc import Collection, Iterable
from enum import Enum, auto

# The error class with which a worker of 0.1.0, which names no handlers, fails an execution that it cannot run.
HANDLER_MISSING_CLASS = "raftsched.client.handlers.HandlerMissing"
DIGEST_BYTES = 16


class HandlerSet:
    """The handlers in `names` or, with `all_but`, all others. Immutable; comparing costs the same at any size.

    With a `namespace`, only executions of that namespace count.
    """

    __slots__ = ("all_but", "digest", "names", "namespace")

    def __init__(self, names: Iterable[str], *, all_but: bool = False, namespace: str = "") -> None:
        self.names = frozenset(names)
        self.all_but = all_but
        self.namespace = namespace
        content = bytes((all_but,)) + "\0".join(sorted(self.names)).encode()
        if namespace:
            content = b"\2" + namespace.encode() + content
        self.digest = hashlib.blake2b(content, digest_size=DIGEST_BYTES).digest()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, HandlerSet) and self.digest == other.digest

    def __hash__(self) -> int:
        return hash(self.digest)

    def __contains__(self, handler: str) -> bool:
        return (handler in self.names) != self.all_but

    def takes(self, handler: str, namespace: str) -> bool:
        return handler in self and self.serves(namespace)

    def serves(self, namespace: str) -> bool:
        return self.namespace in ("", namespace)

    def has_all(self, handlers: Collection[str]) -> bool:
        if self.all_but:
            return not self.names or self.names.isdisjoint(handlers)
        return len(handlers) <= len(self.names) and self.names.issuperset(handlers)


ANY_HANDLER = HandlerSet((), all_but=True)


class UnservedReason(Enum):
    """The reason why no worker of a queue can take an execution."""

    WORKER = auto()
    # All workers are kept to other namespaces.
    NAMESPACE = auto()
    HANDLER = auto()


def unserved_reason(worker_groups: Collection[HandlerSet], handler: str, namespace: str) -> UnservedReason | None:
    """None if one of a queue's crews can take such an execution. An empty `handler` or `namespace` stands for any."""
    if not worker_groups:
        return UnservedReason.WORKER
    if not (serving := [crew for crew in worker_groups if not namespace or crew.serves(namespace)]):
        return UnservedReason.NAMESPACE
    return UnservedReason.HANDLER if handler and not any(handler in crew for crew in serving) else None


def describe_unserved(reason: UnservedReason, queue: str, handler: str, namespace: str) -> str:
    """A sentence without its capital and full stop."""
    return {
        UnservedReason.WORKER: f"no worker serves the queue {queue}",
        UnservedReason.NAMESPACE: f"no worker of the queue {queue} has a token for the namespace {namespace}",
        UnservedReason.HANDLER: f"no worker of the queue {queue} has the handler {handler}",
    }[reason]
