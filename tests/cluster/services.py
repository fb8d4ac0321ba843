"""A worker with the handlers that the environment names, for tests of deployments and of jobs that kill workers."""

import asyncio
import ctypes
import os
import resource
import signal

from raftsched.client import Context, Worker

HANDLERS_VARIABLE = "RAFTSCHED_TEST_HANDLERS"

# This address is a placeholder, which `raftsched worker --node` overrides.
app = Worker(["127.0.0.1:1"])


async def work(_context: Context, payload: bytes) -> None:
    await asyncio.sleep(0.05)
    match payload:
        case b"killed":
            os.kill(os.getpid(), signal.SIGKILL)
        case b"exit":
            os._exit(1)
        case b"segfault":
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            ctypes.string_at(0)
        case b"gil":
            await asyncio.to_thread(ctypes.PyDLL(None).sleep, 3)
    await asyncio.sleep(0.2)


for name in os.environ.get(HANDLERS_VARIABLE, "").split():
    app.handler(name)(work)
