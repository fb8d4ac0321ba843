"""Represents the set of handlers that a worker can run, and explains why no worker can run an execution."""

import hashlib
import shlex
from collections.abc import Collection, Iterable
from enum import Enum, auto

# The error class with which a worker fails an execution that it cannot run.
HANDLER_MISSING_CLASS = "raftsched.client.handlers.HandlerMissing"
# The handler of shell workers, which runs the command in its payload.
SHELL_HANDLER = "shell.run"
# The label that names the declaration from which `apply` has made one job for each host.
DECLARED_AS_LABEL = "declared-as"
# The label that names the host for which `apply` or an import has made a job.
HOST_LABEL = "host"
# The label of a job that was imported from a crontab's line.
CRONTAB_SOURCE_LABEL = "crontab.source"
# In rows that earlier releases wrote, the name of every crontab line has this prefix.
EARLIER_LINE_PREFIX = "crontab:"
DIGEST_BYTES = 16


def is_job_of_host(name: str, queue: str, handler: str, labels: Collection[str]) -> bool:
    """Whether the job is of the kind that a crontab import or a declaration with `hosts` makes."""
    return name.startswith((f"{queue}/", EARLIER_LINE_PREFIX)) and (handler == SHELL_HANDLER or HOST_LABEL in labels)


class HandlerSet:
    """The handlers in `names` or, with `all_but`, all other handlers.

    With a `namespace`, the set matches only executions of that namespace. Without `takes_large`, it matches none with a
    large payload. Sets are immutable and are compared by digest, in constant time.
    """

    __slots__ = ("all_but", "digest", "names", "namespace", "takes_large")

    def __init__(
        self, names: Iterable[str], *, all_but: bool = False, namespace: str = "", takes_large: bool = False
    ) -> None:
        self.names = frozenset(names)
        self.all_but = all_but
        self.namespace = namespace
        self.takes_large = takes_large
        content = bytes((all_but,)) + "\0".join(sorted(self.names)).encode()
        if namespace:
            content = b"\2" + namespace.encode() + content
        if takes_large:
            content = b"\3" + content
        self.digest = hashlib.blake2b(content, digest_size=DIGEST_BYTES).digest()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, HandlerSet) and self.digest == other.digest

    def __hash__(self) -> int:
        return hash(self.digest)

    def __contains__(self, handler: str) -> bool:
        return (handler in self.names) != self.all_but

    def takes(self, handler: str, namespace: str, *, is_large: bool = False) -> bool:
        return handler in self and self.serves(namespace) and (self.takes_large or not is_large)

    def serves(self, namespace: str) -> bool:
        return self.namespace in ("", namespace)

    def has_all(self, handlers: Collection[str]) -> bool:
        if self.all_but:
            return not self.names or self.names.isdisjoint(handlers)
        return len(handlers) <= len(self.names) and self.names.issuperset(handlers)


ANY_HANDLER = HandlerSet((), all_but=True)


class UnservedReason(Enum):
    """The reason why no worker of a queue can run an execution: the queue has no workers, or none that is suitable."""

    WORKER = auto()
    # The queue has workers, but all of them serve other namespaces.
    NAMESPACE = auto()
    # Some workers serve the namespace, but only those of other namespaces have the handler.
    NAMESPACE_OF_HANDLER = auto()
    HANDLER = auto()
    LARGE_PAYLOAD = auto()


def unserved_reason(
    worker_groups: Collection[HandlerSet], handler: str, namespace: str, *, is_large: bool = False
) -> UnservedReason | None:
    """Returns why no worker of a queue can run the handler in the namespace, or None if a worker can.

    `worker_groups` has the distinct handler sets of the queue's workers. An empty `handler` or `namespace` means any.
    """
    if not worker_groups:
        return UnservedReason.WORKER
    if not (serving := [group for group in worker_groups if not namespace or group.serves(namespace)]):
        return UnservedReason.NAMESPACE
    if not (able := [group for group in serving if not handler or handler in group]):
        is_elsewhere = any(handler in group for group in worker_groups)
        return UnservedReason.NAMESPACE_OF_HANDLER if is_elsewhere else UnservedReason.HANDLER
    return UnservedReason.LARGE_PAYLOAD if is_large and not any(group.takes_large for group in able) else None


def worker_options(queue: str, namespaces: Collection[str]) -> str:
    """Returns the options of `raftsched worker` for a worker that takes these namespaces' jobs from the queue."""
    options = ["--queue", queue]
    if set(namespaces) - {"default"}:
        options += ["--namespace", "*" if len(namespaces) > 1 else min(namespaces)]
    return shlex.join(options)


def namespace_remedy(namespace: str) -> str:
    """Says how a namespace gets a worker, without an initial capital or a full stop."""
    return (
        f"start a worker that names the namespace {namespace}, as with `--namespace {namespace}`, or has a token for"
        " it; a worker with the namespace `*` serves all"
    )


def describe_unserved(reason: UnservedReason, queue: str, handler: str, namespace: str) -> str:
    """Describes the reason as a sentence, without an initial capital or a full stop."""
    return {
        UnservedReason.WORKER: f"no worker serves the queue {queue}",
        UnservedReason.NAMESPACE: f"no worker of the queue {queue} serves the namespace {namespace}",
        UnservedReason.NAMESPACE_OF_HANDLER: (
            f"no worker of the queue {queue} with the handler {handler} serves the namespace {namespace}"
        ),
        UnservedReason.HANDLER: f"no worker of the queue {queue} has the handler {handler}",
        UnservedReason.LARGE_PAYLOAD: f"no worker of the queue {queue} accepts payloads above 256 KiB for {handler}",
    }[reason]
