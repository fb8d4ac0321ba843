"""Starts a temporary MySQL or MariaDB server for tests. It has the default settings, but does not flush."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pymysql

from tests.programs import require_program
from tests.waiting import DEADLINE_S, until

USER = "root"
_INSTALLERS = Path(__file__).parents[1] / ".ci"


class MySql:
    """A server that listens only on a Unix socket in `directory`."""

    # The script that installs the server, and the program that it needs.
    installer, needs, advice = "mysql", "micromamba", "get it from conda-forge"

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._socket = str(directory / "socket")

    def connect(self) -> "pymysql.Connection[Any]":
        return pymysql.connect(unix_socket=self._socket, user=USER, autocommit=True)

    def create_database(self, name: str) -> None:
        with self.connect() as connection, connection.cursor() as cursor:
            cursor.execute(f"CREATE DATABASE {name}")

    def url(self, database: str) -> str:
        """Returns the database's URL for SQLAlchemy."""
        return f"mysql+pymysql://{USER}@/{database}?unix_socket={self._socket}"

    def async_url(self, database: str) -> str:
        return self.url(database).replace("+pymysql", "+asyncmy")

    def django_keys(self, database: str) -> dict[str, Any]:
        """Returns the database's entry in Django's setting DATABASES."""
        return {"ENGINE": "django.db.backends.mysql", "HOST": self._socket, "USER": USER, "NAME": database}

    @contextlib.contextmanager
    def running(self, program: str) -> Iterator[None]:
        # MySQL runs as root only if it is told to.
        account = ["--user=root"] if os.geteuid() == 0 else []
        command = [program, "--no-defaults", *account, f"--datadir={self.directory / 'data'}"]
        command += [f"--log-error={self.directory / 'log.err'}", "--innodb-flush-method=nosync"]
        command += [*self._initialize(command), f"--socket={self._socket}", "--skip-networking"]
        with subprocess.Popen([*command, "--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0"]) as server:

            def accepts_connections() -> bool:
                assert server.poll() is None, self._log()
                # PyMySQL leaks its socket if it fails to connect.
                return "ready for connections" in self._log()

            try:
                until(accepts_connections, "MySQL accepts connections")
                yield
            finally:
                server.kill()

    def _initialize(self, command: list[str]) -> list[str]:
        """Creates the data directory, and returns further options for the server."""
        done = subprocess.run([*command, "--initialize-insecure"], timeout=2 * DEADLINE_S, check=False)
        assert done.returncode == 0, self._log()
        return ["--mysqlx=OFF"]

    def _log(self) -> str:
        return (self.directory / "log.err").read_text(errors="replace")


class MariaDb(MySql):
    installer, needs, advice = "mariadb", "apt-get", "run this test on Debian"

    def url(self, database: str) -> str:
        return super().url(database).replace("mysql+", "mariadb+")

    def _initialize(self, command: list[str]) -> list[str]:
        # Without accounts, the server needs no system tables.
        (self.directory / "data").mkdir()
        (self.directory / "log.err").touch()
        return [f"--basedir={Path(command[0]).parent / 'usr'}", "--skip-grant-tables"]


@contextlib.contextmanager
def running_mysql(kind: type[MySql] = MySql) -> Iterator[MySql]:
    require_program(kind.needs, advice=kind.advice)
    installer = _INSTALLERS / kind.installer
    program = subprocess.run([installer], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    # A socket's path must be short.
    server = kind(Path(tempfile.mkdtemp(prefix="raftsched-mysql-", dir="/tmp")))
    try:
        with server.running(program):
            yield server
    finally:
        shutil.rmtree(server.directory)
