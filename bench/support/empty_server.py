"""A gRPC server that answers CreateJob at once and does nothing else. No node that uses grpc.aio can be faster."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import grpc


@contextmanager
def empty_server() -> Iterator[tuple[int, str]]:
    """Runs the server in a process of its own, and gives that process's id and address."""
    with subprocess.Popen([sys.executable, "-m", __name__], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield process.pid, f"127.0.0.1:{int(process.stdout.readline())}"
        finally:
            process.kill()


async def _answer(_request: bytes, _context: object) -> bytes:
    return b""


async def _serve() -> None:
    methods = {"CreateJob": grpc.unary_unary_rpc_method_handler(_answer)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("raftsched.v1.JobService", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    print(port, flush=True)
    await server.wait_for_termination()


if __name__ == "__main__":
    asyncio.run(_serve())
