"""A session gets the namespace that its worker or its token names, even if it was opened without one."""

from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch.worker_hub import WorkerHub
from raftsched.dispatch.worker_stream import WorkerStream
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import PermissionDenied
from raftsched.state.results import Result
from raftsched.v1.access_pb2 import ROLE_HOST, ROLE_WORKER, Grant
from raftsched.v1.worker_pb2 import WorkerMessage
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


def hello_for(namespace: str, session: int = 0) -> WorkerMessage:
    message = hello(session)
    message.hello.served_namespace = namespace
    return message


@pytest.mark.parametrize(
    ("role", "granted", "served"),
    [
        (None, "", {"": "", "*": "", "default": "default", "shop": "shop"}),
        (ROLE_WORKER, "", {"": "", "*": "", "default": "default", "shop": "shop"}),
        (ROLE_WORKER, "shop", {"": "shop", "*": "shop", "default": "shop", "shop": "shop"}),
        (ROLE_HOST, "", {"": "", "*": "", "default": "", "shop": "shop"}),
        (ROLE_HOST, "shop", {"": "shop", "*": "shop", "default": "shop", "shop": "shop"}),
    ],
)
async def test_a_new_session_serves_what_the_worker_or_its_token_names(
    tmp_path: Path, role: int | None, granted: str, served: dict[str, str]
) -> None:
    local, grant = LocalCore(tmp_path), role and Grant(role=role, namespace=granted, queues=["*"])
    with closing(local.machine):
        for named, expected in served.items():
            stream = WorkerStream(CoreWithState(local), WorkerHub(), SETTINGS)
            assert await stream.hello(hello_for(named), grant)
            assert local.machine.handlers_of(stream.session).namespace == expected
        if granted:
            with pytest.raises(PermissionDenied, match="only in the namespace shop, not in bank"):
                await WorkerStream(CoreWithState(local), WorkerHub(), SETTINGS).hello(hello_for("bank"), grant)


async def test_a_session_from_a_node_that_ignored_the_namespace_is_restricted_once(tmp_path: Path) -> None:
    local = LocalCore(tmp_path)
    with closing(local.machine):
        session = local.open_session(queues=("default",))
        for named, joins in [("shop", True), ("shop", True), ("bank", False)]:
            stream = WorkerStream(CoreWithState(local), WorkerHub(), SETTINGS)
            assert await stream.hello(hello_for(named, session)) == joins
            assert local.machine.handlers_of(session).namespace == "shop"
