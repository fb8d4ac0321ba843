"""A worker script whose handlers never finish. Its arguments are the node addresses."""

import asyncio
import contextlib
import sys
import time
from datetime import timedelta

from raftsched.client import Context, Worker

app = Worker(sys.argv[1:], grace=timedelta(0))


@app.handler("waits-for-thread")
async def waits_for_thread(_context: Context, _payload: bytes) -> None:
    await asyncio.to_thread(time.sleep, 60)


@app.handler("ignores-cancel")
async def ignores_cancel(_context: Context, _payload: bytes) -> None:
    while True:
        with contextlib.suppress(BaseException):
            await asyncio.sleep(600)


if __name__ == "__main__":
    app.run()
