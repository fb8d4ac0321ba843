"""The benchmarks install other systems once, and record how they were run."""

from pathlib import Path

import pytest

from bench.compare import packages
from bench.compare.packages import CannotInstall, python_packages
from bench.support.machine import command


def test_a_missing_installer_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(packages.CACHE_VARIABLE, str(tmp_path / "cache"))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(CannotInstall, match=r"apt-get is not available"):
        packages.unpacked("server", ["server-1"], "usr/bin")


def test_a_package_in_the_wanted_version_is_not_installed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(packages.CACHE_VARIABLE, str(tmp_path))
    (tmp_path / "pip-peer").mkdir()
    (tmp_path / "pip-peer" / "installed.txt").write_text("package==1.0.0\n")
    assert python_packages("peer", ["package==1.0.0"]) == tmp_path / "pip-peer" / "bin"


def test_a_result_names_its_command_without_the_paths_of_a_machine() -> None:
    arguments = ["--data", "/mnt/fast", "--out=../mine", "--jobs=5"]
    assert command("bench.midnight.__main__", arguments) == "python -m bench.midnight --data PATH --out=PATH --jobs=5"
