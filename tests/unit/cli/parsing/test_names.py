"""Commands take names as well as ids, and the shell completes them."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.cli.parsing.names import IdOrName
from tests.cluster.processes import free_ports
from tests.unit.cli.all_commands import COMMANDS
from tests.unit.cli.conftest import CommandLine

YEARLY = ("job", "create", "named", "--queue", "named", "--every", "365d")


def test_every_parameter_for_a_job_or_a_workflow_takes_a_name() -> None:
    for path, command in COMMANDS.items():
        for one in command.params:
            names_nothing = one.name in ("max_jobs_per_process", "host_jobs")
            if re.search("job|workflow|depends", f"{one.name} {one.metavar}".lower()) and not names_nothing:
                assert isinstance(one.type, IdOrName), (path, one.name)
                assert "namespace" in [other.name for other in command.params], path


@pytest.mark.suite("long")
def test_a_name_is_found_in_its_namespace(cli: CommandLine) -> None:
    here = ("--namespace", "names")
    job = cli.document(*YEARLY, "--name", "nightly", *here)["id"]
    assert cli.document("job", "create", "named", "--depends-on", "nightly", *here)["depends_on"] == [job]
    assert cli.document("job", "update", "nightly", "--name", "yearly", *here)["id"] == job
    verbs = ("get", "history", "occurrences", "pause", "resume", "trigger", "cancel", "delete")
    for words in (("backfill", "list"), ("backfill", "preview", "--start", "1d ago"), *(("job", one) for one in verbs)):
        cli.document(*words, "yearly", *here)
        code, error = cli.failure(*words, "yearly")
        assert (code, error["message"]) == (3, "There is no job named 'yearly' in the namespace default.")


def test_the_advice_for_an_unknown_name_finds_the_job_whose_payload_has_it(cli: CommandLine) -> None:
    task_id = "5f0c1b0e-celery-id"
    job = cli.document(*YEARLY, "--payload", f'{{"id": "{task_id}"}}', "--namespace", "advice")["id"]
    _, error = cli.failure("why", task_id)
    command = shlex.split(error["advice"].partition("raftsched ")[2].partition(",")[0])
    assert [found["id"] for found in cli.document(*command)["jobs"]] == [job]


def test_a_refused_job_does_not_block_the_others(cli: CommandLine) -> None:
    first, second = (cli.document(*YEARLY, "--name", name)["id"] for name in ("several-1", "several-2"))
    assert [job["id"] for job in cli.document("job", "pause", str(first), "several-2")["jobs"]] == [first, second]
    result = cli.run("job", "cancel", "several-1", "several-3", str(second))
    assert (result.exit_code, result.stdout) == (1, f"job {first} is cancelled\njob {second} is cancelled\n")
    assert "several-3" in result.stderr


def test_a_repeated_command_does_not_affect_the_names_next_job(cli: CommandLine) -> None:
    for _ in range(2):
        job = cli.document(*YEARLY, "--name", "reused")["id"]
        cli.text("job", "delete", "reused", "--request-id", "once")
    assert cli.document("job", "get", "reused")["id"] == job


def completions(nodes: str, line: str) -> list[str]:
    typed = {"COMP_WORDS": f"raftsched {line}", "COMP_CWORD": str(line.count(" ") + 1)}
    result = CliRunner().invoke(main, env={"_RAFTSCHED_COMPLETE": "bash_complete", "RAFTSCHED_NODES": nodes, **typed})
    assert (result.exit_code, result.stderr) == (0, "")
    return [word.removeprefix("plain,") for word in result.stdout.split()]


def test_names_are_completed_from_the_cluster(cli: CommandLine) -> None:
    here = ("--namespace", "tab")
    for name in ("tab-a", "tab-b", "no-tab", "tab$(date)"):
        cli.text(*YEARLY, "--name", name, *here)
    nodes = b'{"nodes": [{"name": "a", "job": {"handler": "named", "every": "365d"}}]}'
    cli.text("workflow", "create", "-", "--name", "tab-flow", *here, given=nodes)
    assert completions(cli.nodes, "job get --namespace tab ta") == ["tab-a", "tab-b"]
    assert completions(cli.nodes, "workflow get --namespace tab ") == ["tab-flow"]
    assert "named" in completions(cli.nodes, "queue pause nam")
    assert completions(f"127.0.0.1:{free_ports(1)[0]}", "why ta") == []


@pytest.mark.suite("long")
def test_the_manuals_line_sets_up_bash() -> None:
    manual = (Path(__file__).parents[4] / "docs/command-line.md").read_text()
    (line,) = (line for line in manual.splitlines() if "bash_source" in line)
    press_tab = (
        'COMP_WORDS=(raftsched job list --wat); COMP_CWORD=3; _raftsched_completion raftsched; echo "$COMPREPLY"'
    )
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    assert (
        subprocess.check_output(["bash", "-c", f"{line}\n{press_tab}"], env=os.environ | {"PATH": path}) == b"--watch\n"
    )
