"""The services' interface to their node: the only door from a gRPC call to the core thread."""

from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar

from raftsched.dispatch.cluster_view import ClusterView
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import RaftschedError
from raftsched.node.vitals import Vitals
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.store.environment import Store, View

T = TypeVar("T")

# Called on the core thread with the result of a command and the state that its entry left: the command's rows may be
# gone again. It raises only errors that must stop the node.
Look = Callable[[View, Result], None]


class Core(Protocol):
    """Called on the event loop only."""

    @property
    def store(self) -> Store:
        """For reads; every write goes through `submit`."""

    @property
    def machine(self) -> Machine:
        """For its plain-readable views and indexes only."""

    async def submit(
        self, command: command_pb2.Command, ops: int = 1, timeout_s: float = 10.0, look: Look | None = None
    ) -> Result:
        """Has the quorum carry `command` out and returns its result; on return this node has applied it. `look` is
        called unless it was refused, and need not wait for a commit as readers do.

        Raises NoQuorum when it was certainly not carried out, OutcomeUnknown when it may have been or may yet be,
        TooManyRequests when the node holds as much as it will.
        """

    async def submit_many(
        self, commands: Sequence[command_pb2.Command], timeout_s: float, look: Callable[[View, Result], T]
    ) -> Sequence[tuple[Result, T | None]]:
        """Like `submit` for each command. A refusal comes back as Rejected, a success with the result of `look`."""

    async def read_barrier(self) -> int:
        """An index at which everything that was confirmed anywhere before this call is applied. Raises NoQuorum."""

    async def committed(self, index: int) -> None:
        """Returns once read transactions of `store` see everything up to `index`; waits as long as that takes."""

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""

    def refusal_of_work(self) -> RaftschedError | None:
        """The error that refuses new work now; None if work may be added. Every call asks for it."""

    async def status(self) -> ClusterView:
        """This node's current view of the cluster."""

    async def vitals(self) -> Vitals:
        """The measurements for this node's metrics."""

    async def add_node(self, node_id: int, address: str, timeout_s: float) -> None:
        """Returns once the node is a member, also if it was one before.

        Raises MemberExists, MembershipChangeInProgress, LeaderNotReady, NoQuorum, OutcomeUnknown, TooManyRequests.
        """

    async def remove_node(self, node_id: int, timeout_s: float) -> None:
        """Returns once the node is no member, also if it was none before.

        Raises QuorumAtRisk, CannotLead, and what add_node raises.
        """

    async def transfer_leadership(self, target: int | None, timeout_s: float) -> None:
        """Returns once `target`, or any other node, leads.

        Raises NodeNotFound, CannotLead, NoQuorum, OutcomeUnknown, TooManyRequests.
        """

    async def ask_worker(self, session: int, execution: int, token: int, timeout_s: float) -> bool | None:
        """Asks the worker that holds this lease to drop the execution.

        True: dropped unbegun, and it never will begin under this token. False: begun. None: no answer in time.
        """
