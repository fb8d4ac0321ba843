"""The senders of all languages use SendJobs streams, and get past bad nodes and proxies."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from grpc import StatusCode

from raftsched.state.rules.requests.generated_ids import tags_of
from tests.balancers import BALANCERS, balancer
from tests.cluster.harness import Cluster
from tests.conformance.rules import rule
from tests.conformance.running import Program, running
from tests.conformance.sending_nodes import SendsNode, responding_with
from tests.unit.client.scripted_jobs import create_error
from tests.waiting import DEADLINE_S

PAGE = b"<html><body>Sorry</body></html>"


@contextlib.asynccontextmanager
async def sender(sdk: list[str], address: str, **variables: str) -> AsyncIterator[Program]:
    """Runs a client, and has it send a first job."""
    async with running([*sdk, "calls", str(int(DEADLINE_S * 1000))], [address], AS_TASK="1", **variables) as program:
        assert (await program.send()).isdigit()
        yield program


@rule("C11", "C18")
async def test_sends_share_a_stream_until_the_token_changes(sdk: list[str], tmp_path: Path) -> None:
    (token := tmp_path / "token").write_text("old")
    async with SendsNode() as node, sender(sdk, node.address, RAFTSCHED_TOKEN_FILE=str(token)) as program:
        node.failures.append(create_error(StatusCode.INVALID_ARGUMENT, "INVALID_FIELD", field="job.queue"))
        assert await program.send() == "error INVALID_FIELD job.queue"
        assert await program.send() == "2"
        assert [arrival.stream for arrival in node.arrivals] == [1, 1, 1]

        token.write_text("new")
        node.failures.append(create_error(StatusCode.UNAUTHENTICATED, "UNAUTHENTICATED"))
        # The send fails if the SDK has happened to read the new token before the refusal.
        await program.send()
        assert (node.arrivals[-1].stream, node.arrivals[-1].authorization) == (2, "Bearer new")


@rule("C19")
@pytest.mark.parametrize("streaming", ["unimplemented", pytest.param("buffered", marks=pytest.mark.soak)])
async def test_sends_fall_back_to_unary_calls(sdk: list[str], streaming: Any) -> None:
    async with SendsNode(streaming) as node, sender(sdk, node.address) as program:
        streams = node.streams
        assert await program.send() == "2"
        assert node.streams == streams > 0


@rule("C1", "C20")
async def test_a_send_without_a_response_is_repeated_and_in_doubt_unless_the_status_is_ok(sdk: list[str]) -> None:
    async with SendsNode() as node, sender(sdk, node.address) as program:
        for end, reason in (StatusCode.OK, "DISKS_NEARLY_FULL"), (StatusCode.UNAVAILABLE, "OUTCOME_UNKNOWN"):
            assert (await program.send()).isdigit()
            node.arrivals.clear()
            node.failures += [end, create_error(StatusCode.RESOURCE_EXHAUSTED, "DISKS_NEARLY_FULL")]
            assert await program.send() == f"error {reason}"
            first, second = node.arrivals
            assert first.request_id == second.request_id != ""


@rule("C1", "C21", "C22", "C24")
async def test_only_an_overloaded_node_keeps_its_connection_and_it_sets_the_delay(sdk: list[str]) -> None:
    async with SendsNode() as node, sender(sdk, node.address) as program:
        node.failures.append(create_error(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED", retry_after_ms="150"))
        node.failures += [create_error(StatusCode.UNAVAILABLE, reason) for reason in ("NO_QUORUM", "OUTCOME_UNKNOWN")]
        assert await program.send() == "2"
        _, refused, *retries = node.arrivals
        assert retries[0].at_s - refused.at_s > 0.14
        assert retries[0].stream == refused.stream
        assert len({retry.connection for retry in retries}) == 3
        assert {retry.request_id for retry in retries} == {refused.request_id}

        node.arrivals.clear()
        node.failures.append(create_error(StatusCode.RESOURCE_EXHAUSTED, "OVERLOADED", retry_after_ms="3600000"))
        assert [await program.send() for _ in range(3)] == ["error OVERLOADED"] * 3
        assert len(node.arrivals) == 1


@rule("C23")
@pytest.mark.parametrize(
    ("status", "body"),
    [(502, PAGE), *(pytest.param(200, body, marks=pytest.mark.soak) for body in (PAGE, b"\0\0\0\0\x09half"))],
    ids=["error page", "plain page", "half a message"],
)
async def test_a_page_or_an_incomplete_response_leaves_the_outcome_unknown(
    programs: dict[str, list[str]], status: int, body: bytes
) -> None:
    async def create(sdk: list[str]) -> tuple[list[str], bool]:
        async with running([*sdk, "create", "nightly", "2000"], [address], AS_TASK="1") as program:
            await program.exit_code()
            return program.lines, "proxy" in program.log() and str(status) in program.log()

    async with responding_with(status, "text/html" if body == PAGE else "application/grpc", body) as address:
        results = dict(zip(programs, await asyncio.gather(*map(create, programs.values())), strict=True))
    assert results == dict.fromkeys(programs, (["error OUTCOME_UNKNOWN"], body == PAGE))


@rule("C22")
@pytest.mark.cluster
@pytest.mark.parametrize("fault", ["hung", pytest.param("cut off", marks=pytest.mark.soak)])
async def test_a_bad_node_behind_a_balancer_fails_no_send(
    programs: dict[str, list[str]], fault: str, tmp_path: Path
) -> None:
    async def send_some(program: Program) -> list[str]:
        return [await program.send() for _ in range(5)]

    async with contextlib.AsyncExitStack() as stack:
        cluster = Cluster(tmp_path / "cluster", breakable_links=fault == "cut off")
        stack.callback(cluster.close)
        cluster.start()
        bad = min(set(cluster.nodes) - {cluster.leader()})
        # Each sender has a balancer of its own, which leads it to the bad node first.
        nodes = sorted(cluster.addresses.values(), key=lambda address: address != cluster.addresses[bad])
        senders = [
            await stack.enter_async_context(sender(sdk, stack.enter_context(balancer(name, nodes))))
            for sdk in programs.values()
            for name in BALANCERS
        ]
        if fault == "hung":
            cluster.nodes[bad].freeze()
        else:
            cluster.links.isolate(bad)
        lines = [line for sent in await asyncio.gather(*map(send_some, senders)) for line in sent]
        assert all(map(str.isdigit, lines)), lines
        assert len(set(lines)) == len(lines)


@rule("C26")
async def test_a_generated_id_releases_only_the_id_of_a_certain_success(sdk: list[str]) -> None:
    async with SendsNode() as node, sender(sdk, node.address) as program:
        node.failures.append(create_error(StatusCode.INVALID_ARGUMENT, "INVALID_FIELD", field="job.queue"))
        await program.send()
        node.failures.append(StatusCode.UNAVAILABLE)
        for _ in range(4):
            await program.send()
    ids = [one.split(".") for one in dict.fromkeys(arrival.request_id for arrival in node.arrivals)]
    assert all(tags_of(".".join(one)) for one in ids)
    _, refused, in_doubt, *others = (own for _, own, _ in ids)
    released = {tag for _, _, tag in ids}
    assert released.isdisjoint({refused, in_doubt})
    assert released.intersection(others)
