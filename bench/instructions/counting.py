"""Counts the loads for one side of a comparison: copies that side's source, runs Callgrind, and caches the counts."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from importlib.metadata import distributions
from pathlib import Path

from bench.instructions.parts import instructions_by_part

ROOT = Path(__file__).resolve().parents[2]
CACHE = ROOT / "build" / "bench" / "instructions"
_DEBIAN_PACKAGES = {"valgrind": "valgrind", "cc": "gcc libc6-dev", "git": "git", "tar": "tar"}
_CALLGRIND = ("valgrind", "--tool=callgrind", "-q", "--instr-atstart=no", "--compress-strings=no", "--compress-pos=no")
# The load gets no other variables, so that none of the caller's changes the count.
_ENVIRONMENT = {"PYTHONPATH": "src", "PYTHONHASHSEED": "0", "OPENBLAS_NUM_THREADS": "1", "LC_ALL": "C.UTF-8"}


class CannotCount(Exception):
    """A program or a commit is missing, or a load has failed."""


def require_programs() -> None:
    for program, packages in _DEBIAN_PACKAGES.items():
        if shutil.which(program) is None:
            raise CannotCount(f"{program} is not installed; on Debian, run: apt install {packages}")


def _run(
    command: Sequence[str | Path], problem: str, cwd: Path = ROOT, environment: Mapping[str, str] | None = None
) -> str:
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CannotCount(f"{problem}\n{done.stderr[-3_000:]}".strip())
    return done.stdout.strip()


def find_commit(name: str) -> str:
    """Returns the abbreviated hash of the commit."""
    command = ["git", "rev-parse", "--quiet", "--verify", "--short", "--end-of-options", f"{name}^{{commit}}"]
    return _run(command, f"there is no commit {name!r} in this repository")


class Side:
    """A commit's src/, or the working tree's for None, beside the working tree's bench/.

    Both are copied into `directory`, so that an edit during the count changes nothing.
    """

    def __init__(self, commit: str | None, directory: Path) -> None:
        self.name = commit or "working tree"
        self._directory = directory
        derived = shutil.ignore_patterns("__pycache__", "*.egg-info")
        shutil.copytree(ROOT / "bench", directory / "bench", ignore=derived)
        if commit is None:
            shutil.copytree(ROOT / "src", directory / "src", ignore=derived)
        else:
            _run(["git", "archive", f"--output={directory}/src.tar", commit, "src"], f"{commit} has no src/")
            _run(["tar", "-xf", "src.tar"], f"cannot unpack {commit}", directory)
            (directory / "src.tar").unlink()
        self._digest = self._digest_of_inputs()
        compiling = ["cc", "-O0", "-shared", "-fPIC", "-o", "parts.so", "bench/instructions/parts.c"]
        _run(compiling, "cannot compile parts.c, which needs Valgrind's headers", directory)

    def _digest_of_inputs(self) -> str:
        """Hashes the source, the loads, and the versions of what runs them."""
        packages = sorted(f"{one.name} {one.version}" for one in distributions())
        valgrind = _run(["valgrind", "--version"], "valgrind does not start")
        digest = hashlib.sha256(repr((sys.version, os.uname(), packages, valgrind)).encode())
        for pattern in ("src/**/*", "bench/**/*.py", "bench/**/*.c"):
            for path in sorted(filter(Path.is_file, self._directory.glob(pattern))):
                digest.update(f"\0{path.relative_to(self._directory)}\0".encode() + path.read_bytes())
        return digest.hexdigest()[:32]

    def count(self, sizes: Mapping[str, int], *, is_fresh: bool) -> dict[str, dict[str, int]]:
        """Returns each load's instructions by part, from the cache unless `is_fresh`. Raises CannotCount."""
        files = {load: CACHE / f"{self._digest}-{load}-{size}.json" for load, size in sizes.items()}
        missing = {load: size for load, size in sizes.items() if is_fresh or not files[load].exists()}
        counts = {load: json.loads(file.read_text()) for load, file in files.items() if load not in missing}
        if missing:
            self._run_loads(missing)
            CACHE.mkdir(parents=True, exist_ok=True)
        for load in missing:
            counts[load] = self._read_count(load)
            with tempfile.NamedTemporaryFile("w", dir=CACHE, delete=False) as unfinished:
                json.dump(counts[load], unfinished)
            Path(unfinished.name).replace(files[load])
        return counts

    def _run_loads(self, sizes: Mapping[str, int]) -> None:
        environment = _ENVIRONMENT | {name: os.environ.get(name, "") for name in ("PATH", "LD_LIBRARY_PATH")}
        program = [sys.executable, "-m", "bench.instructions.process", json.dumps(sizes)]
        problem = f"a load has failed on the source of {self.name}:"
        _run([*program, "fill"], problem, self._directory, environment)
        _run([*_CALLGRIND, "--callgrind-out-file=profile.%p", *program, "run"], problem, self._directory, environment)

    def _read_count(self, load: str) -> dict[str, int]:
        run = json.loads((self._directory / f"{load}.json").read_text())
        with (self._directory / f"profile.{run['pid']}.1").open() as profile:
            counts = instructions_by_part(profile, run["paths"])
        if not counts:
            raise CannotCount(f"Callgrind has counted nothing for the load {load}")
        return counts
