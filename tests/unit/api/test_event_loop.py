"""The node's event loop takes gRPC's finished operations in batches, and misses none."""

import asyncio
from unittest import mock

import grpc

from raftsched.api import accepting, event_loop

CALLS = 500


async def echo_all() -> list[bytes]:
    async def echo(request: bytes, _context: object) -> bytes:
        return request

    methods = {"echo": grpc.unary_unary_rpc_method_handler(echo)}
    server = accepting.new_server(handlers=[grpc.method_handlers_generic_handler("test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
            call = channel.unary_unary("/test/echo")
            return await asyncio.gather(*[call(b"%d" % number, timeout=60) for number in range(CALLS)])
    finally:
        await server.stop(None)


def test_the_loop_recognizes_the_installed_grpcio_and_completes_every_call() -> None:
    with (
        mock.patch.object(event_loop, "_handle_all", wraps=event_loop._handle_all) as handle_all,
        asyncio.Runner(loop_factory=event_loop.NodeEventLoop) as runner,
    ):
        assert runner.run(echo_all()) == [b"%d" % number for number in range(CALLS)]
    assert handle_all.called


async def test_calls_that_have_queued_are_accepted_together() -> None:
    """The loop is blocked until the calls have been sent, and counts its iterations from then on."""
    iteration, accepted_in = 0, []

    async def note(request: bytes, _context: object) -> bytes:
        accepted_in.append(iteration)
        return request

    methods = {"note": grpc.unary_unary_rpc_method_handler(note)}
    server = accepting.new_server(handlers=[grpc.method_handlers_generic_handler("test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        grpc.channel_ready_future(channel).result(60)
        calls = [channel.unary_unary("/test/note").future(b"", timeout=60) for _ in range(50)]
        while len(accepted_in) < 50 and not all(call.done() for call in calls):
            iteration += 1
            await asyncio.sleep(0)
        await asyncio.to_thread(lambda: [call.result() for call in calls])
    await server.stop(None)
    assert len(set(accepted_in)) < len(accepted_in) == 50
