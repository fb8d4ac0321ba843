"""The files for GitHub pass actionlint, and name only scripts, directories and Python versions of the project."""

import os
import re
import shutil
import tomllib
from pathlib import Path

import yaml

from tests.containers.tools import ROOT, output_of, tools

GITHUB = ROOT / ".github"
JOBS = {
    name: job for path in GITHUB.glob("workflows/*") for name, job in yaml.safe_load(path.read_text())["jobs"].items()
}


def test_actionlint_finds_nothing(tmp_path: Path) -> None:
    # actionlint checks the calls between workflows only in a repository that has them in place.
    (tmp_path / ".git").mkdir()
    shutil.copytree(GITHUB, tmp_path / ".github")
    assert output_of(tools("actionlint") / "actionlint", "-shellcheck=", "-pyflakes=", cwd=tmp_path) == ""


def test_the_jobs_call_executable_scripts_of_the_project() -> None:
    commands = [job["with"]["command"] for job in JOBS.values() if "with" in job]
    commands += [step["run"] for job in JOBS.values() for step in job.get("steps", ()) if "run" in step]
    programs = {part.split()[0] for command in commands for part in command.split("&&")}
    # The shared job takes over the checkout, and then runs its caller's command.
    assert {name for name in programs if not os.access(ROOT / name, os.X_OK)} == {"chown", "${{"}


def test_every_supported_python_has_a_job() -> None:
    classifiers = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"]
    supported = re.findall(r"Python :: (3\.\d+)", " ".join(classifiers))
    assert set(supported) <= set(JOBS["pythons"]["strategy"]["matrix"]["python"])


def test_dependency_updates_name_existing_directories() -> None:
    updates = yaml.safe_load((GITHUB / "dependabot.yml").read_text())["updates"]
    assert [name for update in updates for name in update["directories"] if not (ROOT / f".{name}").is_dir()] == []
