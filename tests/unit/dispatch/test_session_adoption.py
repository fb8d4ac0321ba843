"""A worker whose token gets a namespace keeps the session that it opened without one."""

from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Result
from raftsched.v1.access_pb2 import ROLE_WORKER, Grant
from tests.unit.api.support import START_MS, LocalCore
from tests.unit.dispatch.stream_support import SETTINGS, LoopOnlyCore, hello


class CoreWithState(LoopOnlyCore):
    def __init__(self, local: LocalCore) -> None:
        super().__init__()
        self._local = local
        self.machine, self.sessions = local.machine, set(local.machine.sessions)

    async def submit(self, command: command_pb2.Command, ops: int = 1, timeout_s: float = 10.0) -> Result:
        return await self._local.submit(command, ops, timeout_s)


@pytest.mark.parametrize(
    ("until_ms", "queues", "joins"),
    [
        (START_MS, ("default",), True),
        (START_MS - 1, ("default",), False),
        (START_MS, ("default", "shell"), False),
    ],
)
async def test_a_session_is_restricted_only_if_the_stream_then_joins_it(
    tmp_path: Path, until_ms: int, queues: tuple[str, ...], joins: bool
) -> None:
    local = LocalCore(tmp_path)
    with closing(local.machine):
        session = local.open_session(queues=queues)
        stream = WorkerStream(CoreWithState(local), WorkerHub(), SETTINGS)
        grant = Grant(role=ROLE_WORKER, namespace="shop", queues=["default"])
        assert await stream.hello(hello(session), grant, adopts_until_ms=until_ms) == joins
        assert local.machine.handlers_of(session).namespace == ("shop" if joins else "")
