"""Tests trying one node after another: which node is used, and which error is raised if all fail."""

import contextlib
import socket
import threading
import time

import grpc
import pytest

from raftsched.cli.cluster.node_stubs import cluster_stub, first_response
from raftsched.client.errors import DeadlineExceeded, NoQuorum, RaftschedError, Unavailable
from raftsched.v1 import cluster_pb2
from tests.unit.cli.fake_node import FakeNode

# The one-way latency to a node on the other side of the world.
FAR_S = 0.15


class Node(FakeNode):
    def GetStatus(
        self, _request: cluster_pb2.GetStatusRequest, _context: grpc.ServicerContext
    ) -> cluster_pb2.GetStatusResponse:
        return cluster_pb2.GetStatusResponse(node=7)


def carry(source: socket.socket, target: socket.socket) -> None:
    """Forwards one direction of a high-latency connection, until either end closes it."""
    with contextlib.suppress(OSError):
        while data := source.recv(65_536):
            time.sleep(FAR_S)
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def first_of(responses: dict[str, str | RaftschedError], tried: list[str]) -> str:
    def ask(address: str) -> str:
        tried.append(address)
        response = responses[address]
        if isinstance(response, RaftschedError):
            raise response
        return response

    return first_response(list(responses), ask)


def test_no_node_is_tried_after_the_first_response() -> None:
    tried: list[str] = []
    assert first_of({"a": Unavailable("down"), "b": "here", "c": "not asked"}, tried) == "here"
    assert tried == ["a", "b"]


@pytest.mark.parametrize("order", [("a", "b", "c"), ("c", "a", "b"), ("b", "c", "a")])
def test_a_no_quorum_error_is_preferred_to_unreachable_nodes(order: tuple[str, ...]) -> None:
    responses = {"a": NoQuorum("no majority"), "b": Unavailable("down"), "c": DeadlineExceeded("silent")}
    with pytest.raises(NoQuorum, match="no majority"):
        first_of({address: responses[address] for address in order}, [])


@pytest.mark.parametrize("order", [("a", "b", "c"), ("c", "a", "b"), ("b", "c", "a")])
def test_a_nodes_own_failure_is_preferred_to_unavailability(order: tuple[str, ...]) -> None:
    responses = {"a": RaftschedError("no room"), "b": Unavailable("down"), "c": NoQuorum("no majority")}
    tried: list[str] = []
    with pytest.raises(RaftschedError, match="no room"):
        first_of({address: responses[address] for address in order}, tried)
    assert tried == list(order)


def test_the_next_node_is_tried_after_a_nodes_own_failure() -> None:
    assert first_of({"a": RaftschedError("no room"), "b": "here"}, []) == "here"


def test_a_node_with_high_latency_is_reached() -> None:
    node = Node()
    with socket.create_server(("127.0.0.1", 0)) as line:

        def connect() -> None:
            near, _ = line.accept()
            with near, socket.create_connection(("127.0.0.1", node.port)) as far:
                back = threading.Thread(target=carry, args=(far, near))
                back.start()
                carry(near, far)
                back.join()

        connecting = threading.Thread(target=connect)
        connecting.start()
        with cluster_stub(f"127.0.0.1:{line.getsockname()[1]}", None) as stub:
            assert stub.GetStatus(cluster_pb2.GetStatusRequest(), timeout=10.0).node == 7
        connecting.join()
    node.stop()
