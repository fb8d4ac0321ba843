"""The handlers that a worker can run."""

import hashlib
from collections.abc import Collection, Iterable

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
        return handler in self and self.namespace in ("", namespace)

    def has_all(self, handlers: Collection[str]) -> bool:
        if self.all_but:
            return not self.names or self.names.isdisjoint(handlers)
        return len(handlers) <= len(self.names) and self.names.issuperset(handlers)


ANY_HANDLER = HandlerSet((), all_but=True)
