"""Runs a temporary Redis or NATS server for one benchmark run, on a free port and with durable writes."""

import json
import os
import signal
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path

from bench.compare.packages import Programs, nats, redis
from tests.cluster.processes import Process, free_ports
from tests.waiting import until

# According to "Redis persistence" in the Redis manual, only these settings lose no acknowledged write. Job queues also
# require "noeviction".
REDIS_SETTINGS = {"appendonly": "yes", "appendfsync": "always", "save": "", "maxmemory-policy": "noeviction"}

_STOP_TIMEOUT_S = 30.0


def _stop(process: subprocess.Popen[bytes], number: signal.Signals) -> None:
    process.send_signal(number)
    try:
        process.wait(_STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class Redis:
    """A Redis server. The constructor starts it and waits until it accepts commands.

    `options` override `settings`. Raises CannotInstall, or AssertionError if it does not start.
    """

    settings: Mapping[str, str] = REDIS_SETTINGS

    def __init__(self, directory: Path, *options: str) -> None:
        programs: Programs = redis()
        directory.mkdir(exist_ok=True)
        (self.port,) = free_ports(1)
        self._log = directory.parent / "redis.log"
        command = [
            programs.path("redis-server"),
            "--port",
            str(self.port),
            "--bind",
            "127.0.0.1",
            "--dir",
            str(directory),
        ]
        for name, value in REDIS_SETTINGS.items():
            command += [f"--{name}", value]
        command += options
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env={**os.environ, **programs.environment},
                start_new_session=True,
            )
        self._socket: socket.socket | None = None
        try:
            until(self._is_ready, f"Redis serves; see {self._log}", 30.0)
        except BaseException:
            self.close()
            raise

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}/0"

    @property
    def pid(self) -> int:
        return self._process.pid

    def run_query(self, *command: str) -> int:
        """Sends a command that has an integer reply, and returns that integer."""
        if self._socket is None:
            self._socket = socket.create_connection(("127.0.0.1", self.port))
        self._socket.sendall(" ".join(command).encode() + b"\r\n")
        response = b""
        while not response.endswith(b"\r\n"):
            response += self._socket.recv(4_096)
        assert response.startswith(b":"), response
        return int(response[1:])

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
        _stop(self._process, signal.SIGTERM)

    def _is_ready(self) -> bool:
        assert self._process.poll() is None, self._log.read_text()[-2_000:]
        return "Ready to accept connections" in self._log.read_text()


class Nats:
    """A cluster of NATS servers with JetStream. The constructor starts them and waits until they accept connections.

    With `flushes`, they flush every write. Raises CannotInstall, or AssertionError if they do not start.
    """

    def __init__(self, directory: Path, nodes: int, *, flushes: bool = True) -> None:
        program = nats().path("nats-server")
        addresses = [f"127.0.0.1:{port}" for port in free_ports(2 * nodes)]
        self.addresses, routes = addresses[:nodes], addresses[nodes:]
        self._processes = []
        for number, (address, route) in enumerate(zip(self.addresses, routes, strict=True), 1):
            name = f"nats-{number}"
            jetstream = {"store_dir": str(directory / name), "sync_interval": "always" if flushes else "2m"}
            settings: dict[str, object] = {"server_name": name, "listen": address, "jetstream": jetstream}
            if nodes > 1:
                settings["cluster"] = {"name": "bench", "listen": route, "routes": [f"nats://{one}" for one in routes]}
            config = directory.parent / f"{name}.conf"
            config.write_text(json.dumps(settings, indent=2))
            self._processes.append(Process(name, [program, "-c", str(config)], config.with_suffix(".log"), {}))
        try:
            for process in self._processes:
                process.start()
            until(self._is_ready, "NATS serves")
        except BaseException:
            self.close()
            raise

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self._processes]

    def close(self) -> None:
        try:
            for process in self._processes:
                if process.alive:
                    process.terminate(_STOP_TIMEOUT_S)
        finally:
            for process in self._processes:
                process.kill()

    def _is_ready(self) -> bool:
        for process in self._processes:
            process.require_alive()
        return all("Server is ready" in process.log_path.read_text() for process in self._processes)
