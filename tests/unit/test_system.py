"""The calls that differ by system stay in system.py, and the types hold on each system."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.released.releases import ROOT
from tests.unit.import_graph import MODULES, sdk_modules, with_imports

PACKAGE = ROOT / "src" / "raftsched"
SOURCES = {path: path.read_text() for path in sorted(PACKAGE.rglob("*.py")) if "_pb2" not in path.name}
# The type checks below find the use of a name that a system lacks. This pattern finds the ways around them.
ASKS_FOR_SYSTEM = re.compile(
    r"\bsys\.platform\b|\bos\.name\b|\bimport platform\b|[\"']/proc\b|\bos\.f(data)?sync\b|\bos\.killpg\b"
    r"|\b(has|get)attr\((errno|fcntl|mmap|os|resource|select|signal|socket|time),"
)
# The modules of the standard library whose contents depend on the system.
VARYING = "ctypes|errno|fcntl|grp|mmap|multiprocessing|os|pwd|resource|select|selectors|signal|socket|time"


@pytest.mark.suite("long")
def test_only_one_module_asks_for_the_system() -> None:
    asking = {path for path, text in SOURCES.items() if ASKS_FOR_SYSTEM.search(text)}
    assert asking == {PACKAGE / "common" / "system.py"}


def files_that_run_on(platform: str) -> list[Path]:
    if platform != "win32":
        return list(SOURCES)
    # Nothing imports the supervisor. Only a shell worker starts it, and Windows refuses those.
    runnable = SOURCES.keys() - {PACKAGE / "cli" / "worker" / "supervisor.py"}
    return sorted({MODULES[module] for module in with_imports(sdk_modules())} & runnable)


def mypy(platform: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mypy", f"--platform={platform}", *map(str, arguments)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.suite("long")
@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_no_file_uses_what_another_system_lacks(platform: str) -> None:
    """For speed, mypy checks only the files that import a varying module, and does not follow their imports.

    Other errors than missing names may be caused by that, so they count only in system.py, which imports no others.
    """
    varying = re.compile(rf"^ *(import|from) ({VARYING})\b", re.MULTILINE)
    files = [path for path in files_that_run_on(platform) if varying.search(SOURCES[path])]
    options = ["--config-file=", "--python-version=3.11", "--follow-imports=skip", "--no-site-packages"]
    done = mypy(platform, *options, "--ignore-missing-imports", f"--cache-dir=.mypy_cache/{platform}-alone", *files)
    assert re.search(rf"\b{len(files)} source files", done.stdout), done.stdout + done.stderr
    assert not re.findall(r".*(?:/system\.py:|error: Module |\[name-defined\]).*", done.stdout)


@pytest.mark.soak
@pytest.mark.parametrize("platform", ["darwin", "win32"])
def test_strict_types_hold_on_other_systems(platform: str) -> None:
    options = ["--follow-imports=silent", f"--cache-dir=.mypy_cache/{platform}"]
    done = mypy(platform, *options, *files_that_run_on(platform))
    assert done.returncode == 0, done.stdout + done.stderr
