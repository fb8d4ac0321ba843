"""A handler's children do not crash, however its worker was started, and other users of gRPC can still fork."""

import json
import os
import subprocess
import sys
import textwrap
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from signal import SIGKILL
from typing import Any

import pytest

from raftsched.client import RetryPolicy, SyncClient
from tests.cluster.harness import Cluster
from tests.cluster.processes import ROOT, free_ports
from tests.cluster.senders.children import WAYS
from tests.cluster.web_servers import get
from tests.programs import require_program
from tests.released.releases import output_of
from tests.unit.nodes import single_node
from tests.waiting import DEADLINE_S, until

pytestmark = pytest.mark.suite("integrations")

CLIENT = """
    from raftsched import SyncClient
    with SyncClient() as client:
        client.status()
"""
IMPORT = """
    import grpc
"""
# As a cloud library would, this opens a channel at once, and connects at the first call.
LIBRARY = """
    from grpc import insecure_channel
    channel = insecure_channel(os.environ["RAFTSCHED_NODES"], [("grpc.enable_http_proxy", 0)])

    def call_library():
        return len(channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=30))
"""
HANDLERS = """
    from raftsched import App
    from tests.cluster.senders.children import start_children

    app = App(queues=[os.environ["QUEUE"]])
    in_thread = app.task(name="thread")(start_children)

    @app.task(name="process", process=True)
    def in_process(ways: list[str]) -> dict[str, int | str]:
        return start_children(ways)
"""
RUN = """
    if __name__ == "__main__":
        app.run()
"""
SERVE = """
    import asyncio
    asyncio.run(app.serve())
"""
SCRIPT = [sys.executable, "shop.py"]
COMMAND = [sys.executable, "-m", "raftsched.cli.main", "worker", "shop:app"]
CELERY = [sys.executable, "-m", "celery", "--app=shop", "worker", "--concurrency=1"]
WELL = dict.fromkeys(WAYS, 1)
CURE = "start this program with the environment variable GRPC_ENABLE_FORK_SUPPORT=0"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with single_node(tmp_path_factory.mktemp("children") / "cluster") as node:
        yield node


class Shop:
    """A program in its own directory, with its own queue, and with none of gRPC's variables."""

    def __init__(self, node: Cluster, directory: Path) -> None:
        self._node, self._directory, self._queue = node, directory, uuid.uuid4().hex
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("GRPC_")}
        path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(ROOT)]))
        self.environment |= {"RAFTSCHED_NODES": node.addresses[1], "QUEUE": self._queue, "PYTHONPATH": path}

    def write(self, *parts: str, name: str = "shop.py") -> None:
        (self._directory / name).parent.mkdir(exist_ok=True)
        (self._directory / name).write_text("import os\n" + "".join(map(textwrap.dedent, parts)))

    @property
    def log(self) -> str:
        return (self._directory / "log").read_text()

    @contextmanager
    def running(self, command: list[str]) -> Iterator["subprocess.Popen[bytes]"]:
        with (self._directory / "log").open("w") as log:
            process = subprocess.Popen(
                command, cwd=self._directory, env=self.environment, stdout=log, stderr=log, start_new_session=True
            )
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, SIGKILL)
            process.wait()
            # pytest shows this when the test fails.
            print(self.log)

    def output(self, command: list[str] = SCRIPT) -> str:
        with self.running(command) as process:
            assert process.wait(DEADLINE_S) == 0
        return self.log

    def outcomes(self, command: list[str], handler: str = "thread") -> dict[str, Any]:
        with self.running(command), SyncClient([self._node.addresses[1]]) as client:
            once = RetryPolicy(max_attempts=1)
            job_id = client.create(handler, payload={"ways": [*WAYS]}, queue=self._queue, retry=once)
            return json.loads(client.wait_result(job_id, DEADLINE_S))


@pytest.fixture
def shop(node: Cluster, tmp_path: Path) -> Shop:
    return Shop(node, tmp_path)


@pytest.mark.parametrize(
    ("command", "parts"),
    [
        pytest.param(SCRIPT, [HANDLERS, RUN], id="run"),
        pytest.param(SCRIPT, [HANDLERS, SERVE], id="serve"),
        pytest.param(SCRIPT, [CLIENT, HANDLERS, RUN], id="run after a client"),
        pytest.param(SCRIPT, [CLIENT, HANDLERS, SERVE], id="serve after a client"),
        pytest.param(SCRIPT, [IMPORT, HANDLERS, SERVE], id="serve after an import of gRPC"),
        pytest.param(COMMAND, [CLIENT, HANDLERS], id="command with a client"),
        pytest.param(COMMAND, [LIBRARY, CLIENT, HANDLERS], id="command with another library"),
    ],
)
def test_the_children_of_a_handler_work(shop: Shop, command: list[str], parts: list[str]) -> None:
    shop.write(*parts)
    assert shop.outcomes(command) == {**WELL, "inherited": ""}


def test_a_workers_module_can_still_set_grpcs_other_variables(shop: Shop) -> None:
    shop.write('os.environ["GRPC_TRACE"] = "api"', HANDLERS)
    assert shop.outcomes(COMMAND) == {**WELL, "inherited": ""}
    assert "grpc_channel_create" in shop.log


def test_the_children_of_a_handler_process_work(shop: Shop) -> None:
    # Only the handler's process opens the channel, while it imports the main module.
    shop.write('\nif __name__ != "__main__":' + LIBRARY, HANDLERS, RUN)
    assert shop.outcomes(SCRIPT, "process") == {**WELL, "inherited": "0"}


def test_the_children_of_a_django_task_work(shop: Shop) -> None:
    task = """
        from raftsched.django import app
        from tests.cluster.senders.children import start_children

        app.task(name="thread")(start_children)
    """
    settings = """
        INSTALLED_APPS = ["shop", "raftsched.django"]
        RAFTSCHED = {"APPLICATION": "shop", "QUEUES": [os.environ["QUEUE"]]}
    """
    shop.write(LIBRARY, CLIENT, task, name="shop/tasks.py")
    shop.write(settings, name="shop/settings.py")
    command = [sys.executable, "-m", "django", "raftsched_worker", "--settings=shop.settings"]
    assert shop.outcomes(command) == {**WELL, "inherited": ""}


def test_the_children_of_a_handler_in_the_test_kit_work(shop: Shop) -> None:
    test = """
        from raftsched.testing import LocalCluster

        with LocalCluster(app) as cluster:
            sent = in_thread.send(["fork", "executor", "pool", "preexec_fn"])
            cluster.run_until_idle()
            print(sent.result())
    """
    shop.write(HANDLERS, test)
    shop.environment["QUEUE"] = "default"
    assert str({"fork": 1, "executor": 1, "pool": 1, "preexec_fn": 1, "inherited": ""}) in shop.output()


@pytest.mark.parametrize("earlier", [[LIBRARY], [LIBRARY, "\ndel channel\n"], [IMPORT, CLIENT]])
def test_a_worker_refuses_to_fork_if_grpc_was_started_with_fork_support(shop: Shop, earlier: list[str]) -> None:
    shop.write(*earlier, HANDLERS, SERVE)
    outcomes = shop.outcomes(SCRIPT)
    assert outcomes.pop("inherited") == ""
    assert [way for way, outcome in outcomes.items() if CURE in str(outcome)] == [*WAYS]


def test_the_cure_that_the_refusal_names_works(shop: Shop) -> None:
    shop.write(LIBRARY, HANDLERS, SERVE)
    shop.environment["GRPC_ENABLE_FORK_SUPPORT"] = "0"
    assert shop.outcomes(SCRIPT) == {**WELL, "inherited": "0"}


def test_the_children_of_a_program_with_an_open_client_work(shop: Shop) -> None:
    source = """
        from tests.cluster.senders.children import WAYS, SyncClient, start_children

        client = SyncClient()
        client.status()
        print(start_children([*WAYS]))
    """
    shop.write(source)
    # Without a worker, gRPC shuts down for the fork, so a client in the child is not refused.
    assert shop.output() == f"{WELL | {'client': 0, 'library': 0, 'inherited': ''}}\n"


FORK_AND_CALL = """
    if not os.fork():
        try:
            with SyncClient() as client:
                print("leader", client.status().leader, "library", call_library(), flush=True)
        except Exception as error:
            print(error, type(error).__name__, flush=True)
        os._exit(0)
    os.wait()
"""


def test_a_client_leaves_fork_support_to_a_library_that_has_been_imported(shop: Shop) -> None:
    shop.write(IMPORT, CLIENT, LIBRARY, FORK_AND_CALL)
    assert "leader 1 library 2" in shop.output()


OPEN_CLIENT = """
    from raftsched import SyncClient
    client = SyncClient()
    client.create("ignored", queue="unserved")
"""
# The child needs a connection of its own: gRPC may fail the first call on an inherited one, which equal channels share.
LIBRARY_IN_CHILD = """
    if not os.fork():
        import grpc
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        channel = grpc.insecure_channel(os.environ["RAFTSCHED_NODES"], options)
        os._exit(len(channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=30)))
    print("library", os.waitstatus_to_exitcode(os.wait()[1]))
"""


@pytest.mark.parametrize(
    "earlier",
    [
        pytest.param([CLIENT], id="closed client"),
        pytest.param([OPEN_CLIENT], id="open client"),
        pytest.param([IMPORT, OPEN_CLIENT, LIBRARY, "\ncall_library()\n"], id="library imported first"),
    ],
)
def test_a_library_works_in_the_child_of_a_program_with_a_client(shop: Shop, earlier: list[str]) -> None:
    shop.write(*earlier, LIBRARY_IN_CHILD)
    assert "library 2" in shop.output()


@pytest.mark.parametrize("earlier", [[], [OPEN_CLIENT]])
def test_a_library_that_would_hang_in_a_child_raises_also_on_its_inherited_channel(
    shop: Shop, earlier: list[str]
) -> None:
    fork = """
        call_library()
        if not os.fork():
            try:
                call_library()
            except Exception as error:
                print(type(error).__name__, error, flush=True)
            os._exit(0)
        os.wait()
        print("parent", call_library())
    """
    shop.write(CLIENT, *earlier, LIBRARY, fork)
    output = shop.output()
    assert "ForkedWhileOpen" in output
    assert '"spawn"' in output
    assert "parent 2" in output


def test_the_children_of_an_asyncio_client_with_idle_streams_do_not_crash(shop: Shop) -> None:
    """An open stream would crash about every fourth child, once gRPC's threads have run there."""
    source = """
        import asyncio, time
        from raftsched import Client

        async def main():
            codes = set()
            async with Client() as client:
                for _ in range(30):
                    await client.create("ignored", queue="unserved")
                    if not os.fork():
                        time.sleep(0.02)
                        os._exit(0)
                    codes.add(os.waitstatus_to_exitcode(os.wait()[1]))
            print("codes", codes)

        asyncio.run(main())
    """
    shop.write(IMPORT, source)
    assert "codes {0}" in shop.output()


def test_a_pool_replaces_its_processes_while_a_client_is_in_a_call(shop: Shop) -> None:
    """The pool's own thread forks."""
    source = """
        import multiprocessing
        with multiprocessing.get_context("fork").Pool(2, maxtasksperchild=1) as pool:
            print("created", len([client.create("ignored", queue="unserved") for _ in pool.imap(abs, range(60))]))
    """
    shop.write(OPEN_CLIENT, source)
    assert "created 60" in shop.output()


def test_a_watch_continues_after_a_fork_and_the_childs_client_is_refused(shop: Shop) -> None:
    source = """
        from raftsched import ForkedWhileOpen

        next(batches := client.watch())
        if not os.fork():
            try:
                client.status()
            except ForkedWhileOpen:
                os._exit(7)
            os._exit(0)
        code = os.waitstatus_to_exitcode(os.wait()[1])
        job_id = client.create("ignored", queue="unserved").id
        print("child", code, any(event.job_id == job_id for batch in batches for event in batch))
    """
    shop.write(OPEN_CLIENT, source)
    assert "child 7 True" in shop.output()


def test_a_child_names_the_cure_if_a_library_was_imported_only_after_a_client_had_connected(shop: Shop) -> None:
    # A thread gets the name by which it is recognized only once it runs.
    wait = """
        from raftsched.client.transport.host import _grpc_has_threads
        from tests.waiting import until
        until(_grpc_has_threads, "gRPC's threads run")
    """
    shop.write(CLIENT, LIBRARY, wait, FORK_AND_CALL)
    assert "GRPC_ENABLE_FORK_SUPPORT=1 ForkedWhileOpen\n" in shop.output()
    shop.environment["GRPC_ENABLE_FORK_SUPPORT"] = "1"
    assert "leader 1 library 2" in shop.output()


def page_at(port: int) -> tuple[int, bytes] | None:
    with suppress(ConnectionRefusedError):
        return get(port)
    return None


@pytest.mark.parametrize("server", ["gunicorn", "gunicorn as a daemon", pytest.param("uwsgi", marks=pytest.mark.soak)])
@pytest.mark.parametrize("loading", [[CLIENT, LIBRARY], [LIBRARY, CLIENT]], ids=["client first", "library first"])
def test_a_pre_fork_server_uses_a_client_and_another_library(
    shop: Shop, server: str, loading: list[str], tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    web = """
        def wsgi(_environment, respond):
            with SyncClient() as client:
                page = b"%d %d" % (client.status().leader, call_library())
            respond("200 OK", [("Content-Length", str(len(page)))])
            return [page]
    """
    shop.write(*loading, web)
    (port,) = free_ports(1)
    if server == "uwsgi":
        require_program("cc")
        uwsgi = output_of(ROOT / ".ci/uwsgi", sys.executable).strip()
        command = [uwsgi, f"--virtualenv={sys.prefix}", "--module=shop:wsgi", f"--http-socket=127.0.0.1:{port}", "-M"]
    else:
        options = [f"--bind=127.0.0.1:{port}", "--preload", "--no-control-socket"]
        command = [sys.executable, "-m", "gunicorn", "shop:wsgi", *options]
    if server.endswith("daemon"):
        pid_file = tmp_path / "gunicorn.pid"
        command += ["--daemon", f"--pid={pid_file}"]
        request.addfinalizer(lambda: os.killpg(os.getpgid(int(pid_file.read_text())), SIGKILL))
    with shop.running(command):
        assert until(lambda: page_at(port), "the server responds") == (200, b"1 2")


@pytest.mark.parametrize(
    ("loading", "result"),
    [
        pytest.param([CLIENT, LIBRARY], "call_library() == 2", id="a library from before the fork"),
        pytest.param([], "all(WAYS[way]() == 1 for way in ('fork', 'preexec_fn', 'send'))", id="children of a task"),
    ],
)
def test_a_task_of_celerys_prefork_pool_uses_a_client(shop: Shop, loading: list[str], result: str) -> None:
    source = f"""
        from celery import Celery
        from celery.signals import worker_ready
        from tests.cluster.senders.children import WAYS, SyncClient

        app = Celery(broker="raftsched://" + os.environ["RAFTSCHED_NODES"])
        app.conf.task_default_queue = os.environ["QUEUE"]

        @app.task
        def work():
            with SyncClient() as client:
                os.write(1, b"outcome %d %d" % (client.status().leader, {result}))

        worker_ready.connect(lambda **_: work.delay(), weak=False)
    """
    shop.write(*loading, source)
    with shop.running(CELERY):
        until(lambda: "outcome " in shop.log, "the task has run")
    assert "outcome 1 1" in shop.log
