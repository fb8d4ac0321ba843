"""Installs each SDK from a copy of the repository into a separate project, with the commands in its README.
Builds are cached in the virtual environment until their sources change, and parallel test processes share them.
"""

import fcntl
import functools
import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.programs import require_program
from tests.unit.pages import PATHS, ROOT, code_blocks

LANGUAGES = ("python", "go", "typescript")
SDKS = LANGUAGES[1:]
PROGRAMS = Path(__file__).parent / "programs"
HOME = Path(sys.prefix) / "conformance"
_CLONE_IN_README = "/path/to/the/clone"
# These flags save a third of the compilers' time. With -trimpath, Go's cache serves every copy of the clone.
FAST_BUILD_ENVIRONMENT = {
    "GOFLAGS": "-buildvcs=false -trimpath '-gcflags=all=-N -l -dwarf=false' -ldflags=-w",
    "CGO_ENABLED": "0",
    # Go's tools collect their garbage only if they get large.
    "GOGC": "off",
    "GOMEMLIMIT": "1GiB",
    "MAVEN_OPTS": f"{os.environ.get('MAVEN_OPTS', '')} -XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
    "npm_config_audit": "false",
    "npm_config_fund": "false",
    "npm_config_prefer_offline": "true",
    "npm_config_update_notifier": "false",
}


def shell(script: str, directory: Path, **environment: str) -> str:
    """Runs a bash script and returns its output. Raises AssertionError if the script fails."""
    environment = {**os.environ, **FAST_BUILD_ENVIRONMENT, **environment}
    done = subprocess.run(["bash", "-ec", script], cwd=directory, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def readme_commands(language: str) -> list[str]:
    """Returns the commands of the README's quick start. The last command runs the program."""
    return code_blocks(ROOT / "clients" / language / "README.md", "sh")[0].splitlines()


def command(language: str) -> list[str]:
    """Returns the command that starts the suite's program in a language, and builds the program if necessary."""
    if language == "python":
        return [sys.executable, str(PROGRAMS / "main.py")]
    if language == "go":
        return [str(go_project() / "program")]
    return [require_program("node"), str(typescript_project() / "main.js")]


def interpreter(language: str) -> list[str]:
    """Like `command`, for the interpreter of scripts that programs/flows.py describes."""
    if language == "python":
        return [sys.executable, str(PROGRAMS / "flows.py")]
    if language == "go":
        return [str(go_project() / "interpreter")]
    return [require_program("node"), str(typescript_project() / "flows.js")]


def typescript_project() -> Path:
    """Returns the directory of a built TypeScript project with the quick start and the suite's program."""
    require_program("npm")
    programs = "tests/conformance/programs/main.ts", "tests/conformance/programs/flows.ts"

    def build(directory: Path) -> None:
        _install("typescript", directory, "hello.ts", "ts")
        for program in programs:
            shutil.copy(ROOT / program, directory)
        shell("npx tsc --strict --module nodenext --types node --skipLibCheck main.ts flows.ts", directory)

    return _build_cached("typescript", build, "proto", "clients/typescript", *programs)


def go_project() -> Path:
    """Returns the directory of a built Go project with the quick start and the suite's program."""
    require_program("go")
    version = re.search(r"go1\.(\d+)", shell("go version", ROOT))
    if version and int(version[1]) < 21:
        pytest.skip("Go is older than 1.21, so it cannot fetch the toolchain that clients/go needs")
    programs = "tests/conformance/programs/main.go", "tests/conformance/programs/flows.go"

    def build(directory: Path) -> None:
        _install("go", directory, "main.go", "go")
        for program, package in zip(programs, ("suite", "flows"), strict=True):
            (directory / package).mkdir()
            shutil.copy(ROOT / program, directory / package)
        shell("go build -o program ./suite && go build -o interpreter ./flows", directory)

    return _build_cached("go", build, "clients/go", *programs)


def typescript_tools() -> Path:
    """Returns the `node_modules` of the TypeScript build, which include buf."""
    return typescript_project().parent / "clone" / "clients" / "typescript" / "node_modules"


def clone_with_tools(directory: Path) -> Path:
    """Copies `clients/` and `proto/` into the directory, and links in the npm packages of the TypeScript build."""
    _copy(directory, "clients", "proto")
    (directory / "clients" / "typescript" / "node_modules").symlink_to(typescript_tools())
    # clients/generate would reinstall the packages if they were older than the lock file.
    os.utime(directory / "clients" / "typescript" / "package-lock.json", (0, 0))
    return directory


def _install(language: str, directory: Path, file_name: str, tag: str) -> None:
    (directory / file_name).write_text(code_blocks(ROOT / "clients" / language / "README.md", tag)[0])
    clone = str(directory.parent / "clone")
    shell("\n".join(readme_commands(language)[:-1]).replace(_CLONE_IN_README, clone), directory)


@functools.cache
def _sources(*directories: str) -> list[Path]:
    return sorted(
        path for path in PATHS if any(path.is_relative_to(ROOT / one) for one in directories) and path.is_file()
    )


def _copy(clone: Path, *directories: str) -> None:
    for path in _sources(*directories):
        target = clone / path.relative_to(ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, target)


def _build_cached(name: str, build: Callable[[Path], None], *directories: str) -> Path:
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in [Path(__file__), *_sources(*directories)]))
    home = HOME / name
    stamp = home / digest.hexdigest()
    HOME.mkdir(exist_ok=True)
    with (HOME / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists():
            shutil.rmtree(home, ignore_errors=True)
            _copy(home / "clone", *directories)
            (home / "hello").mkdir()
            build(home / "hello")
            stamp.touch()
    return home / "hello"
