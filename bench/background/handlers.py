"""The worker application of bench.background."""

import asyncio

from raftsched.client import Context, Worker

# The handler `hold` prints these lines.
HOLDS, LOST = "holds a lease", "has lost its lease"

# This address is a placeholder. The worker's command line supplies the real nodes.
app = Worker(["127.0.0.1:1"])


@app.handler("tick", inline=True)
def tick(_context: Context, _payload: bytes) -> None:
    pass


@app.handler("hold")
async def hold(_context: Context, _payload: bytes) -> None:
    """Runs until its worker stops it."""
    print(HOLDS, flush=True)
    try:
        await asyncio.Event().wait()
    finally:
        print(LOST, flush=True)
