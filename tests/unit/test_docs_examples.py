"""The programs in examples/ and the examples on the pages of the manual work as they are printed."""

import ast
import asyncio
import datetime
import json
import re
import shlex
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

import raftsched.client
from raftsched.cli.local.processes import Child
from raftsched.cli.main import main
from raftsched.client import App, Calendar, Client, SyncClient, tracing
from tests.cluster.harness import Cluster
from tests.unit.nodes import single_node
from tests.unit.pages import PAGES, ROOT, code_blocks, relative
from tests.waiting import DEADLINE_S

PROGRAMS = sorted((ROOT / "examples").glob("*.py"))
SDK = {name: getattr(raftsched.client, name) for name in raftsched.client.__all__}
README = ROOT / "README.md"
QUICK_START = ROOT / "docs" / "quickstart.md"
# The examples of these pages consist of several files, and their subjects' tests run them.
PROJECTS = {
    ROOT / "docs" / f"{name}.md" for name in ("django", "outbox", "fastapi", "testing-applications", "test-kit")
}
WITH_OWN_TESTS = {README, ROOT / "docs" / "README.md", QUICK_START, *PROJECTS}
# Each command of a console block, with the lines that follow it.
TRANSCRIPTS = [
    found
    for page in PAGES
    for block in code_blocks(page, "console")
    for found in re.findall(r"^\$ raftsched (schedule next .*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE)
]
# The arguments of each call of `raftsched` in a shell block.
COMMANDS = [
    shlex.split(arguments.removesuffix(" &"), comments=True)
    for page in PAGES
    for block in code_blocks(page, "sh")
    for part in re.split(r" &&\s+", block.replace("\\\n", ""))
    for arguments in re.findall(r"(?:^|^\.venv/bin/|\| )raftsched ([^|>\n]+)", part, re.MULTILINE)
]


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with single_node(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """The cluster, as a reader in an empty directory finds it."""
    monkeypatch.setenv("RAFTSCHED_NODES", shared_cluster.addresses[1])
    monkeypatch.chdir(tmp_path)
    return shared_cluster


def output_of(*arguments: str) -> list[str]:
    command = [sys.executable, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def parse(command: click.Command, arguments: list[str]) -> None:
    """Raises UsageError for an unknown subcommand or option. Runs nothing, and opens no file."""
    # A command keeps the help option of its first context.
    context = click.Context(command, **main.context_settings)
    _, rest, _ = command.make_parser(context).parse_args(list(arguments))
    if rest:
        assert isinstance(command, click.Group), f"too many arguments: {rest}"
        _, subcommand, rest = command.resolve_command(context, rest)
        parse(subcommand, rest)


def test_the_examples_are_found() -> None:
    assert len(PROGRAMS) >= 7
    assert len(TRANSCRIPTS) >= 3
    assert len(COMMANDS) >= 50


@pytest.mark.parametrize(("command", "output"), TRANSCRIPTS, ids=[command for command, _ in TRANSCRIPTS])
def test_a_command_prints_what_its_transcript_shows(command: str, output: str) -> None:
    result = CliRunner().invoke(main, shlex.split(command))
    assert result.exit_code == 0, result.output
    assert [line.rstrip() for line in result.stdout.splitlines()] == output.splitlines()


def test_the_commands_and_options_of_shell_blocks_exist() -> None:
    with pytest.raises(click.UsageError):
        parse(main, ["job", "create", "x", "--no-such-option"])
    for arguments in COMMANDS:
        parse(main, arguments)


def test_settings_are_valid_toml() -> None:
    blocks = [block for page in PAGES for block in code_blocks(page, "toml")]
    assert blocks
    assert all(tomllib.loads(block) for block in blocks)


@pytest.mark.suite("long")
@pytest.mark.cluster
@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize("program", PROGRAMS, ids=relative)
def test_a_program_prints_what_its_last_comment_says(program: Path) -> None:
    _, promised = program.read_text().split("\n# Output:\n")
    assert output_of(str(program)) == [line.removeprefix("# ") for line in promised.splitlines()]


@pytest.mark.suite("long")
@pytest.mark.cluster
def test_the_first_job_of_the_readme_runs(cluster: Cluster) -> None:
    (program,) = code_blocks(README, "python")
    Path("mail.py").write_text(program)
    # A forked worker would not start in the reader's directory.
    worker = Child("worker", ["worker", "mail:app", "--node", cluster.addresses[1]], Path("worker.log"))
    worker.start()
    try:
        assert output_of("mail.py") == ["hello, Ada"]
    finally:
        worker.kill()


@pytest.mark.suite("long")
@pytest.mark.cluster
@pytest.mark.usefixtures("cluster")
def test_the_cluster_accepts_the_jobs_of_shell_blocks() -> None:
    creates = [found for found in COMMANDS if found[:2] == ["job", "create"] and "--depends-on" not in found]
    assert creates
    with SyncClient() as client:
        for number, arguments in enumerate(creates):
            # Pages reuse the names of jobs, and no worker is to run these.
            apart = f"shell-block-{number}"
            client.put_calendar(Calendar("holidays", [datetime.date(2026, 12, 25)], namespace=apart))
            without_waiting = [argument for argument in arguments if argument != "--wait"]
            result = CliRunner().invoke(main, [*without_waiting, "--namespace", apart, "--queue", apart])
            assert result.exit_code == 0, (arguments, result.output)


@pytest.mark.cluster
@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize(
    "page", [page for page in PAGES if page not in WITH_OWN_TESTS and code_blocks(page, "python")], ids=relative
)
async def test_the_python_blocks_of_a_page_run(page: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A block may use the names of the SDK and of datetime, a `client` and a worker `app` without defining them."""
    # A page may switch traces on, which would last for the tests after it.
    monkeypatch.setattr(tracing, "spans", None)
    for block in code_blocks(page, "python"):
        code = compile(block, relative(page), "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        names = {**SDK, **vars(datetime), "__name__": "example", "json": json, "app": App()}
        if "await client." in block:
            async with Client(namespace=page.stem) as client:
                await asyncio.wait_for(eval(code, {**names, "client": client}), 2 * DEADLINE_S)
        else:
            with SyncClient(namespace=page.stem) as blocking:
                await asyncio.wait_for(asyncio.to_thread(exec, code, {**names, "client": blocking}), 2 * DEADLINE_S)
