"""Starts a temporary PostgreSQL server for tests and benchmarks, with the default limit of 100 connections."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg

from tests.programs import require_program
from tests.waiting import DEADLINE_S, until

USER = "postgres"
# PostgreSQL refuses to run as root.
_ACCOUNT_UNDER_ROOT = "nobody"


class Postgres:
    """A server that listens only on a Unix socket in `directory`. Clients pass that directory as the host."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        self._programs = Path(debian[-1] if debian else require_program("initdb")).resolve().parent
        self._account: dict[str, Any] = {}
        if os.geteuid() == 0:
            account = pwd.getpwnam(_ACCOUNT_UNDER_ROOT)
            os.chown(directory, account.pw_uid, account.pw_gid)
            self._account = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
        self._server: subprocess.Popen[bytes] | None = None
        options = [f"--username={USER}", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
        assert self._run("initdb", *options).wait(DEADLINE_S) == 0, self._log()

    def start(self, *, flushes: bool = False) -> None:
        settings = ["--listen_addresses=", "--max_prepared_transactions=1", f"--fsync={'on' if flushes else 'off'}"]
        server = self._server = self._run("postgres", "-k", str(self.directory), *settings)

        def accepts_connections() -> bool:
            assert server.poll() is None, self._log()
            with contextlib.suppress(psycopg.OperationalError), self.connect():
                return True
            return False

        until(accepts_connections, "PostgreSQL accepts connections")

    def stop(self) -> None:
        """Stops the server with a fast shutdown, which closes all connections, as a restart of the service does."""
        if self._server is not None:
            self._server.send_signal(signal.SIGINT)
            self._server.wait(DEADLINE_S)
            self._server = None

    def connect(self, database: str = "postgres") -> psycopg.Connection[Any]:
        return psycopg.connect(host=str(self.directory), user=USER, dbname=database, autocommit=True)

    def create_database(self, name: str) -> None:
        with self.connect() as connection:
            connection.execute(f"CREATE DATABASE {name}")

    def url(self, database: str) -> str:
        """Returns the database's URL for SQLAlchemy."""
        return f"postgresql+psycopg://{USER}@/{database}?host={self.directory}"

    # psycopg serves both kinds of engine.
    async_url = url

    def django_keys(self, database: str) -> dict[str, Any]:
        """Returns the database's entry in Django's setting DATABASES."""
        return {"ENGINE": "django.db.backends.postgresql", "HOST": str(self.directory), "USER": USER, "NAME": database}

    def _run(self, program: str, *options: str) -> subprocess.Popen[bytes]:
        command = [str(self._programs / program), "-D", str(self.directory / "data"), *options]
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log, **self._account)

    def _log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")


@contextlib.contextmanager
def running_postgres(*, flushes: bool = False) -> Iterator[Postgres]:
    # Other accounts cannot enter pytest's directories, and a socket's path must be short.
    directory = Path(tempfile.mkdtemp(prefix="raftsched-pg-", dir="/tmp"))
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, directory)
        server = Postgres(directory)
        stack.callback(server.stop)
        server.start(flushes=flushes)
        yield server
