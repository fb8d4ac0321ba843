"""The payloads of shell jobs are checked at deployment, and their variables reach the command as they were written."""

import json

import pytest

from raftsched.cli.worker.shell_payload import read_payload
from raftsched.cli.workflows.file import parse_workflow
from tests.unit.cli.apply.support import JOB, quietly, read, refusal
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine

SHELL_JOB = "jobs:\n  a:\n    handler: shell.run\n    every: 5m\n"
VARIABLES = SHELL_JOB + "    payload:\n      command: env\n      env:\n"
IN_ALL_FORMATS = ["5432", "1.10", "1e3", "-0", "true", "12345678901234567890123"]


@pytest.mark.parametrize("text", [*IN_ALL_FORMATS, "022", "True", "no", "0x1F", "12:30", "2030-01-31"])
def test_a_yaml_variable_keeps_its_spelling(text: str) -> None:
    (job,) = quietly(f"{VARIABLES}        X: {text}\n")
    assert job.payload == {"command": "env", "env": {"X": text}}


@pytest.mark.parametrize("text", [*IN_ALL_FORMATS, "0o22", "1_000", "+5", "2030-01-31 09:00:00Z", "09:30:00"])
def test_a_toml_variable_keeps_its_spelling(text: str) -> None:
    head = '[jobs."a=1"] # b=2\nhandler = "shell.run"\nevery = "5m"\npriority = 1\n'
    (job,) = quietly(f"{head}payload = {{ command = '''c=3\n''', env = {{ X = {text}, Y = \"\\\"=4\" }} }}\n", ".toml")
    assert job.payload == {"command": "c=3\n", "env": {"X": text, "Y": '"=4'}}


@pytest.mark.parametrize("text", IN_ALL_FORMATS)
def test_a_json_variable_keeps_its_spelling(text: str) -> None:
    payload = f'{{"command": "env", "env": {{"X": {text}}}}}'
    job = f'{{"handler": "shell.run", "every": "5m", "payload": {payload}}}'
    (declared,) = quietly(f'{{"jobs": {{"a": {job}}}}}', ".json")
    (as_text,) = quietly(f"{SHELL_JOB}    payload: '{payload}'\n")
    (step,) = parse_workflow(f'{{"nodes": [{{"name": "a", "job": {job}}}]}}')
    assert declared.payload == json.loads(as_text.payload) == step.job.payload == {"command": "env", "env": {"X": text}}
    assert read_payload(payload.encode()).env == {"X": text}


STEP = "workflows:\n  w:\n    nodes:\n      a:\n        handler: shell.run\n        every: 5m\n"
MISTAKES = {
    "2: jobs.a.payload: is missing": SHELL_JOB,
    "5: jobs.a.payload: the payload is not JSON": SHELL_JOB + "    payload: df -h\n",
    "5: jobs.a.payload.comand: unknown field 'comand'; did you mean command?": SHELL_JOB + "    payload: {comand: x}\n",
    "5: jobs.a.payload.command: command must be a string": SHELL_JOB + "    payload: {command: [df, -h]}\n",
    "5: jobs.a.payload.user: user must be the name": SHELL_JOB + "    payload: {command: x, user: 1000}\n",
    "5: jobs.a.payload.command: command cannot hold NUL": SHELL_JOB + '    payload: {command: "a\\0"}\n',
    "7: jobs.a.payload.env: env must map variable names": VARIABLES + "        - A=1\n",
    "8: jobs.a.payload.env.EMPTY: has no value": VARIABLES + "        EMPTY:\n",
    "8: jobs.a.payload.env.A: env must map 'A' to a string or a number; put the": VARIABLES + "        A: [1]\n",
    "7: workflows.w.nodes.a.payload.cwd: unknown field": STEP + "        payload: {command: x, cwd: /}\n",
    "6: jobs.a.payload.cmd: unknown field": SHELL_JOB + "    hosts: [db1]\n    payload: {cmd: x}\n",
}


@pytest.mark.parametrize("message", MISTAKES)
def test_a_mistake_is_refused_with_its_line_and_field(message: str) -> None:
    assert refusal(MISTAKES[message]).startswith(message)


def test_the_payloads_of_other_handlers_keep_their_types() -> None:
    (job,) = quietly(JOB + "    payload: {command: true, env: {X: 5}}\n")
    assert job.payload == {"command": True, "env": {"X": 5}}


@pytest.mark.parametrize(
    ("content_type", "payload", "warning"),
    [("application/json", "'{a: 1}'", "is text that is not JSON"), ("text/csv", "{a: 1}", "is sent as JSON")],
)
def test_a_payload_that_contradicts_its_content_type_gets_a_warning(
    content_type: str, payload: str, warning: str
) -> None:
    _, (found,) = read(f"{JOB}    content_type: {content_type}\n    payload: {payload}\n")
    assert found.startswith(f"jobs.a.payload: {warning}")


def test_an_application_can_keep_its_own_handler_of_that_name(cli: CommandLine) -> None:
    apply = ("apply", "-", "--namespace", "own-shell", "--dry-run")
    file = f"{SHELL_JOB}    payload: {{script: 1}}\n".encode()
    assert "--no-payload-check" in cli.run(*apply, given=file).stderr
    assert "1 to be created" in cli.text(*apply, "--no-payload-check", given=file)


def test_the_job_commands_warn_and_a_number_reaches_the_command(cli: CommandLine) -> None:
    place = ("--namespace", "payload-warnings")
    create = ("job", "create", "shell.run", "--name", "a", "--every", "9d", "--queue", SHELL_QUEUE)
    for command in (create, ("job", "update", "a"), ("job", "trigger", "a")):
        result = cli.run(*command, *place, "--payload", '{"cmd": "true"}')
        assert result.exit_code == 0
        assert "a shell worker cannot run this job: unknown field 'cmd'" in result.stderr
    payload = '{"command": "test $VERSION = 1.10", "env": {"VERSION": 1.10}}'
    cli.text("job", "trigger", "a", *place, "--payload", payload, "--ignore-overlap", "--wait")


@pytest.mark.parametrize(
    "payload",
    [
        {"command": "pg_dump postgres://ann:hunter2@db/shop"},
        {"command": "pg_dump shop", "env": {"PGPASSWORD": "hunter2"}},
        {"command": "sh", "stdin": "restic --password hunter2"},
    ],
)
def test_no_command_guesses_at_passwords(cli: CommandLine, payload: dict[str, object]) -> None:
    place, text = ("--namespace", f"passwords-{'-'.join(payload)}"), json.dumps(payload)
    create = ("job", "create", "shell.run", "--every", "9d", "--queue", SHELL_QUEUE)
    cli.text(*create, *place, "--name", "a", "--payload", '{"command": "pg_dump postgres://ann:$PW@db/shop"}')
    for one in (create, ("job", "update", "a"), ("job", "trigger", "a")):
        cli.text(*one, *place, "--payload", text)
    assert "hunter2" in cli.text("--json", "job", "get", "a", *place)
    assert cli.run("apply", "-", *place, given=f"{SHELL_JOB}    payload: {text}\n".encode()).exit_code == 0
