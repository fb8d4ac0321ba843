"""The URL is enough, a new process's first send imports little, and it may be interrupted."""

import sys
import textwrap
from pathlib import Path

import pytest

from tests.unit.client.conftest import node as node
from tests.unit.client.programs import program

# A first send must import none of these, nor their submodules. Import such a module in the function that needs it.
HEAVY = ("grpc", "structlog", "raftsched.common.version", "raftsched.client.async_client", "raftsched.client.sync")
HEAVY_FOR_CELERY = (
    *("celery.beat", "celery.worker.consumer", "raftsched.v1.apply_pb2", "raftsched.v1.cluster_pb2"),
    *("pydantic", "raftsched.client.types.values", "raftsched.client.messages.convert", "raftsched.client.worker"),
    *(f"raftsched.celery.{name}" for name in ("internals", "intake", "bootstep", "helper", "beat.service")),
)
CELERY = """
    import os, sys
    from celery import Celery
    app = Celery(broker=f"raftsched://{os.environ['RAFTSCHED_NODES']}?namespace=first-send&send_timeout=60")
"""


async def output_of(directory: Path, node: str, *parts: str) -> list[str]:
    async with program(directory, [node], "".join(map(textwrap.dedent, parts))) as script:
        assert (await script.exit_code(), script.err) == (0, "")
        return script.out.split()


def among(modules: list[str], packages: tuple[str, ...]) -> list[str]:
    return [name for name in modules if any(f"{name}.".startswith(f"{package}.") for package in packages)]


@pytest.mark.suite("long")
async def test_a_first_send_imports_only_what_it_needs(tmp_path: Path, node: str) -> None:
    source = """
        assert not [name for name in sys.modules if name.startswith("raftsched")]
        app.send_task("note", countdown=3_600)
        print(*sys.modules)
    """
    assert not among(await output_of(tmp_path, node, CELERY, source), HEAVY + HEAVY_FOR_CELERY)


@pytest.mark.suite("long")
@pytest.mark.parametrize("backend", ["app.conf.broker_url", "'rpc://'"])
async def test_results_add_no_heavy_import(tmp_path: Path, node: str, backend: str) -> None:
    source = f"""
        app.conf.result_backend = {backend}
        assert app.send_task("note", countdown=3_600).state == "PENDING"
        print(*sys.modules)
    """
    modules = await output_of(tmp_path, node, CELERY, source)
    assert "raftsched.celery.results.backend" in modules
    assert not among(modules, HEAVY + HEAVY_FOR_CELERY)


async def test_only_an_application_with_the_url_loads_the_transport_at_its_setup(tmp_path: Path, node: str) -> None:
    source = """
        Celery(broker="memory://").finalize()
        assert not [name for name in sys.modules if name.startswith("raftsched")]
        app.finalize()
        assert "raftsched.celery.transport" in sys.modules
    """
    await output_of(tmp_path, node, CELERY, source)


@pytest.mark.suite("long")
async def test_a_native_send_does_not_import_the_whole_client(tmp_path: Path, node: str) -> None:
    source = """
        import sys
        from raftsched.client import Worker
        app = Worker(namespace="first-send", send_timeout=60)

        @app.task(name="note", queue="nobody")
        def note() -> None: ...

        note.send()
        print(*sys.modules)
    """
    assert not among(await output_of(tmp_path, node, source), HEAVY)


@pytest.mark.suite("long")
@pytest.mark.skipif(sys.platform == "win32", reason="it needs signals")
@pytest.mark.parametrize("interruption", ["raise Timeout", "signal.raise_signal(signal.SIGALRM)"])
async def test_a_send_works_after_an_interruption_of_each_import(tmp_path: Path, node: str, interruption: str) -> None:
    """A signal waits for the end of the imports. Where it cannot, no module of this package stays half imported."""
    source = f"""
        import contextlib, signal
        class Timeout(BaseException): ...
        def on_alarm(*_): raise Timeout
        signal.signal(signal.SIGALRM, on_alarm)
        seen = set()

        class Interrupter:
            def find_spec(self, name, *_):
                if name.startswith("raftsched") and name not in seen:
                    seen.add(name)
                    {interruption}

        sys.meta_path.insert(0, Interrupter())
        for tries in range(1, 1_000):
            with contextlib.suppress(Timeout):
                app.send_task("note", countdown=3_600)
                print(tries, len(seen))
                break
    """
    tries, modules = map(int, await output_of(tmp_path, node, CELERY, source))
    assert tries > modules if interruption == "raise Timeout" else 1 < tries < modules / 2


@pytest.mark.suite("long")
async def test_kombu_alone_connects_and_other_brokers_stay_untouched(tmp_path: Path, node: str) -> None:
    source = """
        import os, sys
        assert not [name for name in sys.modules if name.startswith(("kombu", "raftsched"))]
        import kombu
        from celery import Celery, beat, signals
        from celery.backends.cache import CacheBackend
        classes = kombu.Producer, beat.Service, CacheBackend
        before = [dict(vars(kind)) for kind in classes]
        kombu.Connection(f"raftsched://{os.environ['RAFTSCHED_NODES']}?send_timeout=60").ensure_connection().release()

        from raftsched.celery.internals import send_callbacks_once
        send_callbacks_once(Celery(broker="raftsched://", backend="cache+memory://"))
        other = Celery(broker="memory://", backend="cache+memory://")
        other.WorkController(pool_cls="solo")
        signals.beat_init.send(sender=(service := beat.Service(other)))
        assert before == [dict(vars(kind)) for kind in classes]
        assert not other.steps["consumer"]
        assert "on_chord_part_return" not in vars(other.backend)
        assert not {"start", "sync"} & {*vars(service)}
    """
    await output_of(tmp_path, node, source)
