"""The interface through which the API services use their node's core thread, which runs Raft and the state machine.

`node/core.py` implements it. Services reach it through `CoreGate`, and unit tests substitute a fake.
"""

from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.internal.v1 import command_pb2, peer_pb2
from raftsched.model.errors import DisksNearlyFull
from raftsched.node.vitals import Vitals
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.store.environment import Store, View

T = TypeVar("T")

# A callback that runs on the core thread with a command's result and the state after the command's log entry. An entry
# can have several commands, so a later one may already have deleted the rows that this command wrote. Any exception
# from the callback stops the node.
ResultReader = Callable[[View, Result], None]


class Core(Protocol):
    """A node's core, as the API services see it. Call its methods only on the event loop."""

    # Called with (peer, message) for what a peer has passed to its `send_to_peer`, about broadcasts and live output.
    on_broadcasts: Callable[[int, peer_pb2.PeerMessage], None]
    on_output: Callable[[int, peer_pb2.PeerMessage], None]

    @property
    def store(self) -> Store:
        """The state store, for read transactions only. Every write goes through `submit`."""

    @property
    def machine(self) -> Machine:
        """The state machine. Read only its log indexes and those in-memory views that are safe to read from
        any thread.
        """

    async def submit(
        self,
        command: command_pb2.Command,
        ops: int = 1,
        timeout_s: float = 10.0,
        on_applied: ResultReader | None = None,
    ) -> Result:
        """Replicates `command`, and returns its result once this node has applied it.

        `ops` is the command's size in operations, such as jobs, which limits how many commands share a log entry.
        `on_applied` runs unless the command was rejected. It sees the new state at once, whereas read transactions see
        it only after the core thread's next LMDB commit.

        Raises NoQuorum if the command was certainly not applied, OutcomeUnknown if it may have been or may still be,
        and TooManyRequests if the node has too many pending commands.
        """

    async def submit_many(
        self, commands: Sequence[command_pb2.Command], timeout_s: float, on_applied: Callable[[View, Result], T]
    ) -> Sequence[tuple[Result, T | None]]:
        """Like `submit` for each command.

        Returns each result with the callback's value, which is None for a Rejected result.
        """

    async def read_barrier(self) -> int:
        """Returns a log index that covers every write that any node confirmed before this call. Raises NoQuorum."""

    async def committed(self, index: int) -> None:
        """Waits, without a timeout, until read transactions of `store` see everything up to `index`."""

    async def fresh(self) -> None:
        """Waits until read transactions of `store` lag no more than a reader accepts. Raises NodeNotReady."""

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""

    def refusal_of_work(self) -> DisksNearlyFull | None:
        """Returns the error with which new work is refused because the nodes' disks are nearly full, or None.

        Must be cheap: every write calls it.
        """

    @property
    def node_id(self) -> int:
        """This node's id."""

    @property
    def peer_ids(self) -> frozenset[int]:
        """The other members of the cluster."""

    def send_to_peer(self, peer: int, message: peer_pb2.PeerMessage) -> None:
        """Sends a message that is not part of Raft. Messages may be dropped, but keep their order."""

    async def status(self) -> ClusterView:
        """Returns this node's current view of the cluster."""

    async def vitals(self) -> Vitals:
        """Returns the measurements behind this node's metrics."""

    async def add_node(self, node_id: int, address: str, timeout_s: float) -> None:
        """Adds a node to the cluster, and returns once it is a member. Succeeds if the node was a member already.

        Raises MemberExists, PeersMissing, MembershipChangeInProgress, LeaderNotReady, NoQuorum, OutcomeUnknown,
        TooManyRequests.
        """

    async def remove_node(self, node_id: int, timeout_s: float) -> None:
        """Removes a node from the cluster, and returns once it is no longer a member. Succeeds if it never was one.

        Raises QuorumAtRisk, CannotLead, and the errors of `add_node`.
        """

    async def transfer_leadership(self, target: int | None, timeout_s: float) -> None:
        """Transfers leadership to `target`, or to any other node if `target` is None. Returns once that node leads.

        Raises NodeNotFound, CannotLead, NoQuorum, OutcomeUnknown, TooManyRequests.
        """

    async def ask_worker(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        """Asks the worker that has leased the execution to drop it without running it.

        Returns True if the worker dropped the execution and will never start it under this fencing token, False if the
        handler has already started, and None if the worker did not respond in time.
        """
