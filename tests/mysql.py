"""Starts a temporary MySQL server for tests. Its settings are the defaults, except that it does not flush."""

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
_INSTALLER = Path(__file__).parents[1] / ".ci/mysql"


class MySql:
    """A server that listens only on a Unix socket in `directory`."""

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
        done = subprocess.run([*command, "--initialize-insecure"], timeout=2 * DEADLINE_S, check=False)
        assert done.returncode == 0, self._log()
        command += [f"--socket={self._socket}", "--skip-networking", "--mysqlx=OFF"]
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

    def _log(self) -> str:
        return (self.directory / "log.err").read_text(errors="replace")


@contextlib.contextmanager
def running_mysql() -> Iterator[MySql]:
    require_program("micromamba", advice="get it from conda-forge")
    program = subprocess.run([_INSTALLER], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    # A socket's path must be short.
    server = MySql(Path(tempfile.mkdtemp(prefix="raftsched-mysql-", dir="/tmp")))
    try:
        with server.running(program):
            yield server
    finally:
        shutil.rmtree(server.directory)
