"""A node without a quorum accepts a Hello only if the session's renewal is overdue, and the Hello changes nothing."""

from contextlib import closing, nullcontext
from pathlib import Path

import pytest

from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.model.errors import NoQuorum
from raftsched.v1.access_pb2 import ROLE_WORKER, Grant
from tests.unit.api.support import LocalCore
from tests.unit.dispatch.stream_support import SETTINGS, LoopOnlyCore, hello


class CoreWithoutQuorum(LoopOnlyCore):
    def __init__(self, local: LocalCore, *, is_overdue: bool) -> None:
        super().__init__()
        self.machine, self._is_overdue = local.machine, is_overdue

    async def session_exists(self, _session: int) -> bool:
        raise NoQuorum

    def is_renewal_overdue(self, _session: int) -> bool:
        return self._is_overdue


@pytest.mark.parametrize(
    ("is_overdue", "queues", "grant", "joins"),
    [
        (True, ("default",), None, True),
        (False, ("default",), None, False),
        (True, ("default", "shell"), None, False),
        (True, ("default",), Grant(role=ROLE_WORKER, namespace="shop"), False),
    ],
)
async def test_only_a_plain_hello_of_an_overdue_session_needs_no_quorum(
    tmp_path: Path, is_overdue: bool, queues: tuple[str, ...], grant: Grant | None, joins: bool
) -> None:
    local = LocalCore(tmp_path)
    with closing(local.machine):
        session = local.open_session(queues=queues)
        stream = WorkerStream(CoreWithoutQuorum(local, is_overdue=is_overdue), WorkerHub(), SETTINGS)
        with nullcontext() if joins else pytest.raises(NoQuorum):
            assert await stream.hello(hello(session), grant)
