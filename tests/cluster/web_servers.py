"""Runs a web server on a loopback port, for tests and benchmarks."""

import http.client
import socket
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from tests.cluster.processes import Process, free_ports
from tests.waiting import DEADLINE_S, until


@contextmanager
def serving(command: Sequence[str], log_path: Path, environment: Mapping[str, str]) -> Iterator[int]:
    """Runs the command, in which "{port}" stands for a free port. Yields that port once it accepts connections."""
    (port,) = free_ports(1)
    server = Process("web server", [word.replace("{port}", str(port)) for word in command], log_path, environment)

    def listens() -> bool:
        server.require_alive()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    server.start()
    try:
        until(listens, "the web server listens")
        yield port
    except Exception as error:
        error.add_note(server.tail())
        raise
    finally:
        server.kill()


def get(port: int, path: str = "/", timeout_s: float = DEADLINE_S) -> tuple[int, bytes]:
    """Requests a page on a new connection. Returns the status and the body."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read()
