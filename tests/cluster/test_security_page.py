"""The three setups in docs/operating/security.md work on real nodes as printed, and refuse the right callers."""

import re
import shlex
import shutil
import ssl
import sys
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from tests.cluster.processes import HTTP_PORT_DISTANCE, ROOT, Process, free_ports
from tests.waiting import DEADLINE_S, until

PAGE = ROOT / "docs" / "operating" / "security.md"


class Reader:
    """Runs the page's commands in one directory. Three ports on loopback replace the page's three machines."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.ports = free_ports(3)
        self.exported = {"RAFTSCHED_NODES": f"127.0.0.1:{self.ports[0]}"}
        self.processes: list[Process] = []

    def blocks(self, title: str) -> list[str]:
        section = PAGE.read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
        section = re.sub(r"(?:10|127)\.0\.0\.(\d):7100", lambda at: f"127.0.0.1:{self.ports[int(at[1]) - 1]}", section)
        return re.findall(r"```\w+\n(.*?)```", re.sub(r"10\.0\.0\.\d", "127.0.0.1", section), re.DOTALL)

    def follow(self, block: str) -> str:
        """Runs each line of the block, asserts that it succeeds, and returns the output of the last line."""
        for line in filter(None, block.splitlines()):
            if (result := self.type(line)) is not None:
                assert result.exit_code == 0, f"{line}\n{result.output}"
        return result.stdout if result else ""

    def type(self, line: str) -> Result | None:
        """Runs one line, with just the shell syntax that the page uses. Commands run in this process, to save time."""
        words = shlex.split(line)
        if words[0] == "umask":
            return None
        if words[0] == "export":
            self.exported |= dict(word.split("=", 1) for word in words[1:])
            return None
        start = words.index("raftsched")
        variables = self.exported | dict(word.split("=", 1) for word in words[:start])
        match words[start + 1 :]:
            case [*arguments, "&"]:
                self.start(arguments, variables)
                return None
            case [*arguments, ">", file]:
                result = CliRunner().invoke(main, arguments, env=variables)
                Path(file).write_text(result.stdout)
                return result
            case arguments:
                return CliRunner().invoke(main, arguments, env=variables)

    def start(self, arguments: list[str], variables: dict[str, str]) -> None:
        def found(word: str) -> str:
            """Makes a file name absolute, because the process starts in another directory."""
            return str(self.directory / word) if Path(word).is_file() else word

        command = [sys.executable, "-m", "raftsched.cli.main", *map(found, arguments)]
        name = f"{arguments[0]}-{len(self.processes) + 1}"
        environment = {key: found(value) for key, value in variables.items()}
        self.processes.append(Process(name, command, self.directory / f"{name}.log", environment))
        self.processes[-1].start()

    def wait_serving(self, number: int, tls: ssl.SSLContext | None = None) -> None:
        def serves() -> bool:
            self.processes[number - 1].require_alive()
            try:
                return self.http_status("/readyz", number=number, tls=tls) == 200
            except ConnectionRefusedError:
                return False

        until(serves, f"node {number} serves", 4 * DEADLINE_S)

    def http_status(
        self, path: str, token_name: str = "", *, number: int = 1, tls: ssl.SSLContext | None = None
    ) -> int:
        address = f"127.0.0.1:{self.ports[number - 1] + HTTP_PORT_DISTANCE}"
        headers = {"Authorization": f"Bearer {Path(f'{token_name}.token').read_text().strip()}"} if token_name else {}
        with closing(HTTPSConnection(address, context=tls) if tls else HTTPConnection(address)) as connection:
            connection.request("GET", path, headers=headers)
            with connection.getresponse() as response:
                return response.status

    def is_refused(self, token_name: str, line: str, reason: str = "PERMISSION_DENIED") -> None:
        result = self.type(f"RAFTSCHED_TOKEN_FILE={token_name and f'{token_name}.token'} raftsched --json {line}")
        assert result is not None
        assert (result.exit_code != 0, reason in result.stderr) == (True, True), result.output


@pytest.fixture
def reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Reader]:
    monkeypatch.chdir(tmp_path)
    reader = Reader(tmp_path)
    yield reader
    for process in reader.processes:
        process.kill()


def test_one_machine(reader: Reader) -> None:
    settings, commands = reader.blocks("One machine")
    Path("node.toml").write_text(settings)
    start, use = commands.split("\n\n")
    reader.follow(start)
    reader.wait_serving(1)
    assert "SUCCEEDED" in reader.follow(use)
    reader.is_refused("", "job list", "UNAUTHENTICATED")
    reader.is_refused("runner", "job list")
    assert [reader.http_status("/api/jobs", token_name) for token_name in ("", "runner", "admin")] == [401, 403, 200]


def start_node(reader: Reader, number: int, settings: str) -> None:
    """Gives the node a directory with only the files that its settings name."""
    port, machine = reader.ports[number - 1], Path(f"machine-{number}")
    settings = settings.replace("node_id = 1", f"node_id = {number}").replace("node-1", f"node-{number}")
    settings = settings.replace("0.0.0.0:7100", f"127.0.0.1:{port}")
    (machine / "certs").mkdir(parents=True)
    (machine / "node.toml").write_text(settings.replace("0.0.0.0:8100", f"127.0.0.1:{port + HTTP_PORT_DISTANCE}"))
    for file in re.findall(r'"(\S+\.(?:pem|key|secret|token))"', settings):
        shutil.copy(file, machine / file)
    reader.start(["node", "--config", str(machine / "node.toml")], {})


def test_one_team_and_then_several(reader: Reader) -> None:
    files, settings, tokens = reader.blocks("One team")
    reader.follow(files)
    tls = ssl.create_default_context(cafile="certs/authority.pem")
    for number in (1, 2, 3):
        start_node(reader, number, settings)
    for number in (1, 2, 3):
        reader.wait_serving(number, tls)
    reader.follow(tokens)
    reader.is_refused("", "job list", "UNAUTHENTICATED")
    reader.is_refused("ann", "job create reports.build --every 1d")
    reader.is_refused("web", "job create shell.run --every 1d --queue shell")
    reader.is_refused("workers", "job list")
    assert [reader.http_status("/metrics", token_name, tls=tls) for token_name in ("", "prometheus")] == [401, 200]

    for block in reader.blocks("Several teams"):
        reader.follow(block)
    listing = "RAFTSCHED_TOKEN_FILE={}.token raftsched job list --namespace {}"
    until(lambda: "digest" in reader.follow(listing.format("shop-web", "shop")), "the team sees its job")
    reader.is_refused("shop-web", "job get report --namespace default")
    assert "digest" not in reader.follow(listing.format("billing-admin", "billing"))
    reader.is_refused("billing-admin", "job pause digest --namespace shop")
    reader.is_refused("shop-web", "job create mail.send --every 1d --namespace shop --queue billing")
    reader.is_refused("shop-admin", "token create --role worker --namespace shop --queue billing spy")
    reader.is_refused("shop-admin", "limit put queue shop --concurrency 5000")
