"""Runs the helper process until its Celery worker closes it or dies.

python -m raftsched.celery.helper_process SOCKET WORKER_PID
"""

import asyncio
import logging
import signal
import socket
import sys
from collections.abc import Callable
from typing import Any

from raftsched.celery.beat.ticks import Ticks
from raftsched.celery.helper_process.bodies import Bodies
from raftsched.celery.helper_process.leases import Leases
from raftsched.celery.helper_process.parent import Parent
from raftsched.celery.helper_process.relay import Relay
from raftsched.celery.helper_process.worker import HelperWorker
from raftsched.celery.options import Options
from raftsched.celery.protocol import Setup
from raftsched.client import Client, RaftschedError, TlsFiles
from raftsched.common.system import HANGUP_SIGNALS, QUIT_SIGNALS, STOP_SIGNALS

_TICK_S = 0.25
# The timeout of one call. Calls that must not be lost are repeated.
_CALL_TIMEOUT_S = 10.0


class _ToParent(logging.Handler):
    """Passes log records to the Celery worker, which knows their destination and format."""

    def __init__(self, parent: Parent) -> None:
        super().__init__()
        self._call: Callable[..., None] = parent.call
        self._loop = asyncio.get_running_loop()

    def emit(self, record: logging.LogRecord) -> None:
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._call, "log", record.name, record.levelno, self.format(record))


async def serve(connection: socket.socket, worker_pid: int) -> None:
    parent = await Parent.connect(connection, worker_pid)
    logging.basicConfig(level=logging.INFO, format="%(message)s", handlers=[_ToParent(parent)])
    # Celery has already logged each failure that the handler reports.
    logging.getLogger("raftsched.client.worker.runners").setLevel(logging.CRITICAL)
    try:
        if (configuration := await parent.configuration()) is not None:
            await _serve_configured(parent, *configuration)
    except RaftschedError as error:
        parent.call("failed", str(error))
    finally:
        await parent.close()


async def _serve_configured(parent: Parent, options: Options, setup: Setup) -> None:
    credentials = None if options.tls_files is None else TlsFiles(*options.tls_files)
    worker = HelperWorker(options, setup, credentials)
    async with Client(
        options.addresses, options.namespace, timeout_s=_CALL_TIMEOUT_S, credentials=credentials, token=options.token
    ) as client:
        bodies, relay, ticks = Bodies(parent, client), Relay(parent, client), Ticks(parent.call, worker)
        leases = Leases(parent, worker, client, bodies)
        parent.dispatch_to(leases, relay, ticks)
        duties = [asyncio.create_task(duty) for duty in (leases.run(), relay.run(), ticks.run(), bodies.run())]
        try:
            awaited: list[asyncio.Future[Any]] = [parent.ended, *duties]
            while parent.is_alive():
                parent.tick(leases.tokens())
                leases.take_back_unread()
                await asyncio.wait(awaited, timeout=_TICK_S, return_when=asyncio.FIRST_COMPLETED)
                for duty in duties:
                    if duty.done():
                        duty.result()
            await leases.stop()
            relay.stop()
            ticks.stop()
            await asyncio.gather(*duties)
        finally:
            for duty in duties:
                duty.cancel()
            await asyncio.wait(duties)


def main() -> None:
    # A service manager may signal all processes of the service. The leases must last while the worker finishes its
    # tasks, so only the worker's own end stops the helper.
    for number in (*STOP_SIGNALS, *HANGUP_SIGNALS, *QUIT_SIGNALS):
        signal.signal(number, signal.SIG_IGN)
    descriptor, worker_pid = map(int, sys.argv[1:])
    asyncio.run(serve(socket.socket(fileno=descriptor), worker_pid))


if __name__ == "__main__":
    main()
