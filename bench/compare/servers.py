"""Runs a temporary PostgreSQL, Redis or NATS server for one benchmark run, on a free port and with durable writes."""

import json
import os
import pwd
import shutil
import signal
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path

from bench.compare.packages import Programs, nats, postgresql, redis
from tests.cluster.processes import Process, free_ports
from tests.waiting import until

# These follow the PostgreSQL manual's advice for a dedicated server ("Resource Consumption", "WAL Configuration"):
# infrequent checkpoints, and a quarter of the memory for buffers, capped here because other processes share the
# machine. fsync, full_page_writes and synchronous_commit keep their default, on.
POSTGRESQL_SETTINGS = {
    "shared_buffers": "1GB",
    "max_wal_size": "4GB",
    "checkpoint_timeout": "15min",
    "wal_buffers": "16MB",
    "max_connections": "100",
}
# According to "Redis persistence" in the Redis manual, only these settings lose no acknowledged write. Job queues also
# require "noeviction".
REDIS_SETTINGS = {"appendonly": "yes", "appendfsync": "always", "save": "", "maxmemory-policy": "noeviction"}

_STOP_TIMEOUT_S = 30.0


def _server_user() -> str | None:
    """Returns the user to run PostgreSQL as, since it refuses to run as root. None means the current user."""
    if os.geteuid() != 0:
        return None
    names = {entry.pw_name for entry in pwd.getpwall()}
    return "postgres" if "postgres" in names else "nobody"


def _stop(process: subprocess.Popen[bytes], number: signal.Signals) -> None:
    process.send_signal(number)
    try:
        process.wait(_STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


class Postgresql:
    """A PostgreSQL server. The constructor starts it and waits until it accepts queries.

    Raises CannotInstall, or AssertionError if it does not start.
    """

    settings: Mapping[str, str] = {
        "fsync": "on",
        "synchronous_commit": "on",
        "full_page_writes": "on",
        **POSTGRESQL_SETTINGS,
    }

    def __init__(self, directory: Path) -> None:
        self._programs = postgresql()
        self._user = _server_user()
        directory.mkdir()
        if self._user is not None:
            shutil.chown(directory, self._user)
            # Temporary directories are private by default, but the server's user must be able to traverse this one.
            directory.parent.chmod(0o711)
        self._log = directory.parent / "postgresql.log"
        data, (self.port,) = directory / "data", free_ports(1)
        self._run("initdb", f"--pgdata={data}", "--auth=trust", "--username=bench", "--no-sync", "--encoding=UTF8")
        options = {**POSTGRESQL_SETTINGS, "port": self.port, "unix_socket_directories": str(directory)}
        options["listen_addresses"] = "127.0.0.1"
        command = [self._programs.path("postgres"), "-D", str(data)]
        for name, value in options.items():
            command += ["-c", f"{name}={value}"]
        self._session: subprocess.Popen[str] | None = None
        self._process = self._start(command)
        try:
            until(self._is_ready, f"PostgreSQL serves; see {self._log}", 30.0)
        except BaseException:
            self.close()
            raise

    @property
    def url(self) -> str:
        return f"postgresql://bench@127.0.0.1:{self.port}/postgres"

    @property
    def pid(self) -> int:
        return self._process.pid

    def run_query(self, query: str) -> str:
        """Runs a one-line query in a persistent psql session, and returns its single value."""
        if self._session is None:
            command = [self._programs.path("psql"), "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", self.url]
            self._session = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                bufsize=1,
                env={**os.environ, **self._programs.environment},
            )
        assert self._session.stdin is not None
        assert self._session.stdout is not None
        self._session.stdin.write(query + ";\n")
        return self._session.stdout.readline().strip()

    def close(self) -> None:
        if self._session is not None:
            self._session.kill()
            self._session.wait()
        # SIGINT requests PostgreSQL's "fast" shutdown, which closes open sessions.
        _stop(self._process, signal.SIGINT)

    def _is_ready(self) -> bool:
        assert self._process.poll() is None, self._log.read_text()[-2_000:]
        command = [self._programs.path("psql"), "--no-psqlrc", "-c", "SELECT 1", self.url]
        environment = {**os.environ, **self._programs.environment}
        return not subprocess.run(command, env=environment, capture_output=True, check=False).returncode

    def _run(self, program: str, *arguments: str) -> None:
        process = self._start([self._programs.path(program), *arguments])
        assert process.wait() == 0, self._log.read_text()[-2_000:]

    def _start(self, command: list[str]) -> subprocess.Popen[bytes]:
        if self._user is not None:
            # Popen's `user` would run gRPC's fork handlers, which can abort the child; see tests/grpc_forks.py.
            command = ["setpriv", f"--reuid={self._user}", *command]
        with self._log.open("ab") as log:
            return subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                cwd="/",
                env={**os.environ, **self._programs.environment},
                # Keep Ctrl-C from reaching the server. The benchmark handles it, and stops the server itself.
                start_new_session=True,
            )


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
