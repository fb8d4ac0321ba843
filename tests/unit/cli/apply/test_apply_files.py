"""Tests the parsing of `apply` files, and their JSON Schema."""

import json
import tomllib
from dataclasses import fields
from pathlib import Path

import jsonschema
import pytest

from raftsched.cli.apply import file_schema
from raftsched.cli.apply.manifest import Manifest
from raftsched.cli.jobs.spec import KEY_OPTIONS
from raftsched.cli.printing.exit_codes import Failure
from raftsched.client import JobSpec, Retention, RetryPolicy

ROOT = Path(__file__).resolve().parents[4]
TOML, YAML = ROOT / "examples" / "shop.toml", ROOT / "examples" / "shop.yaml"
JOB = "jobs:\n  a:\n    handler: h\n    every: 5m\n"
BOMB = "x-0: &n0 [a]\n" + "".join(f"x-{n + 1}: &n{n + 1} [*n{n}, *n{n}]\n" for n in range(40))


def read(directory: Path, text: str, encoding: str = "utf-8", suffix: str = "") -> Manifest:
    (file := directory / f"f{suffix}").write_bytes(text.encode(encoding))
    return Manifest([file])


@pytest.mark.parametrize("example", [TOML, YAML])
def test_both_examples_declare_the_same_resources_and_need_utf_8(tmp_path: Path, example: Path) -> None:
    text = ("# Büro\n" + example.read_text()).replace("\n", "\r\n")
    assert read(tmp_path, text, "utf-8-sig", example.suffix).resources == Manifest([TOML]).resources
    for encoding in ("utf-16", "utf-16-le", "cp1252"):
        with pytest.raises(Failure) as caught:
            read(tmp_path, text, encoding, example.suffix)
        assert caught.value.message == f"{tmp_path}/f{example.suffix}: line 1 is not UTF-8 text; save as UTF-8"


def test_yaml_guesses_no_types(tmp_path: Path) -> None:
    text = """
x-base: &base {handler: h, every: 1:30:00, queue: mail}
jobs:
  007:
    queue: no
    <<: *base
    priority: 08
    max_runs: 010
    labels: {on: 1.10, at: 12:30}
    payload: [no, 08, 12:30, 2030-01-01, "1", 1, 1.5, true, null, 0x10]
---
"""
    (job,) = read(tmp_path, text).resources
    assert (job.name, job.queue, job.priority, job.max_runs, job.every.seconds) == ("007", "no", 8, 10, 5_400)
    assert job.labels == {"on": "1.10", "at": "12:30"}
    assert json.dumps(job.payload) == '["no", "08", "12:30", "2030-01-01", "1", 1, 1.5, true, null, "0x10"]'


MISTAKES = {
    "Line 1 has a no-break space": "application:\u00a0shop\n" + JOB,
    "f: the file is empty": "# nothing\n",
    "f: must be a table": "- a",
    "f:1: jobs: has no value": "jobs:\n",
    "f:5: the key 'a' is already on line 2": JOB + "  a: {}\n",
    "f:7: jobs.a: is already defined in": JOB + "---\n" + JOB,
    "f:5: jobs.a.timezone: unknown key; did you mean time_zone?": JOB + "    timezone: UTC\n",
    "f:5: jobs.a.jitter:": JOB + "    jitter: 12:30\n",
    "f:5: jobs.a.priority: must be a whole number": JOB + "    priority: yes\n",
    "put a value in quotes": JOB + "    cron: */5 * * * *\n",
    "f:5: the tag !env": JOB + "    queue: !env QUEUE\n",
    "another time at each apply": JOB + "    start: tomorrow 9am\n    time_zone: UTC\n",
    "f:3: application: differs from 'a'": "application: a\n---\napplication: b\n",
    "the aliases expand to more": BOMB,
    "nested more than 64": "a: " + "[" * 100,
    'f.toml: jobs."a.b": needs cron': '\n[jobs."a.b"]\nhandler = "h"\n',
    "f.toml: jobs.a.b: unknown key; a name with a dot needs quotes": '[jobs.a.b]\nhandler = "h"\n',
    "f.toml: jobs.a.retry.jitter: must be a number": '[jobs.a]\nhandler = "h"\nretry = { jitter = nan }\n',
    "f.toml:2: not TOML": "[jobs.a]\nevery = 5m\n",
}


@pytest.mark.parametrize("message", MISTAKES)
def test_errors_name_file_line_and_key(tmp_path: Path, message: str) -> None:
    with pytest.raises(Failure) as caught:
        read(tmp_path, MISTAKES[message], suffix=".toml" if message.startswith("f.toml") else "")
    assert message in caught.value.message


def test_files_accept_every_job_setting() -> None:
    declarable = {one.name for one in fields(JobSpec)} - {*KEY_OPTIONS}
    assert declarable == {*file_schema.JOB_FIELDS, "name", "namespace", "depends_on", "rule"}
    assert {one.name for one in fields(RetryPolicy)} == set(file_schema.JOB_FIELDS["retry"].schema["properties"])
    assert {one.name for one in fields(Retention)} == set(file_schema.JOB_FIELDS["retention"].schema["properties"])


def test_the_published_schema_is_current_and_validates_files() -> None:
    schema = json.loads((ROOT / "docs" / "apply.schema.json").read_text())
    assert schema == file_schema.json_schema(), "run: raftsched apply --schema > docs/apply.schema.json"
    example = json.loads(json.dumps(tomllib.loads(TOML.read_text()), default=str))
    jsonschema.validate(example, schema)
    example["jobs"]["invoices"]["retry"]["attempts"] = 3
    with pytest.raises(jsonschema.ValidationError, match="attempts"):
        jsonschema.validate(example, schema)
