"""The proxies of tests/cluster/links.py forward, stall, delay and drop traffic."""

import socket
import threading

import pytest

from tests.cluster.links import Links, Routes
from tests.cluster.processes import free_ports
from tests.waiting import DEADLINE_S, EXPIRING_S, until


def test_a_cut_link_delivers_nothing_until_it_is_healed() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        addresses = {1: f"127.0.0.1:{free_ports(1)[0]}", 2: f"127.0.0.1:{server.getsockname()[1]}"}
        echo = threading.Thread(target=_echo, args=(server,))
        echo.start()
        links = Links(addresses)
        host, port = links.address(1, 2).split(":")
        with socket.create_connection((host, int(port))) as connection:
            connection.sendall(b"a")
            assert connection.recv(10) == b"a"
            links.cut(2, 1)
            until(lambda: not links.is_forwarding(1, 2), "it is cut")
            connection.settimeout(EXPIRING_S)
            connection.sendall(b"b")
            with pytest.raises(TimeoutError):
                connection.recv(10)
            links.heal_all()
            connection.settimeout(DEADLINE_S)
            assert connection.recv(10) == b"b"
        echo.join()
        links.close()


def test_one_direction_is_stalled_and_its_broken_connections_lose_their_messages() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        links = Links({1: f"127.0.0.1:{free_ports(1)[0]}", 2: f"127.0.0.1:{server.getsockname()[1]}"})
        host, port = links.address(1, 2).split(":")
        with (
            socket.create_connection((host, int(port)), timeout=DEADLINE_S) as connection,
            server.accept()[0] as accepted,
        ):
            accepted.settimeout(DEADLINE_S)
            connection.sendall(b"a")
            assert accepted.recv(10) == b"a"
            links.stall(1, 2)
            until(lambda: not links.is_forwarding(1, 2), "the link is stalled")
            assert links.is_forwarding(2, 1)
            connection.sendall(b"lost")
            links.break_connections(1, 2)
            assert accepted.recv(10) == b""
            links.release(1, 2)
            until(lambda: links.is_forwarding(1, 2), "the link is released")
        links.close()


def test_a_route_delivers_requests_drops_responses_and_accepts_new_connections() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        routes = Routes({1: f"127.0.0.1:{server.getsockname()[1]}"})
        host, port = routes.addresses[0].split(":")
        with socket.create_connection((host, int(port)), timeout=DEADLINE_S) as connection:
            accepted, _ = server.accept()
            with accepted:
                routes.stall_responses()
                connection.sendall(b"asked")
                assert accepted.recv(10) == b"asked"
                accepted.sendall(b"response")
                connection.settimeout(EXPIRING_S)
                with pytest.raises(TimeoutError):
                    connection.recv(10)
                routes.drop_responses()
                connection.settimeout(DEADLINE_S)
                assert connection.recv(10) == b""
        echo = threading.Thread(target=_echo, args=(server,))
        echo.start()
        with socket.create_connection((host, int(port)), timeout=DEADLINE_S) as connection:
            connection.sendall(b"again")
            assert connection.recv(10) == b"again"
        echo.join()
        routes.close()


def _echo(server: socket.socket) -> None:
    connection, _ = server.accept()
    with connection:
        while data := connection.recv(100):
            connection.sendall(data)
