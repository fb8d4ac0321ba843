"""Runs the npm tools that check the dashboard: tsc, Biome and axe. They are installed in the virtual environment."""

import fcntl
import hashlib
import json
import shutil
import sys
import tempfile
from pathlib import Path

from raftsched.api.http.dashboard import DIRECTORY
from tests.dashboard.tools.api_types import declarations
from tests.programs import require_program
from tests.released.releases import output_of

HERE = Path(__file__).parent


def node_modules() -> Path:
    npm = require_program("npm")
    home = Path(sys.prefix) / "dashboard-tools"
    home.mkdir(exist_ok=True)
    stamp = home / "node_modules" / hashlib.sha256((HERE / "package-lock.json").read_bytes()).hexdigest()
    with (home / "lock").open("w") as lock:
        # The lock keeps parallel test processes from installing the tools at the same time.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists():
            for manifest in HERE.glob("package*.json"):
                shutil.copy(manifest, home)
            output_of(npm, "ci", "--include=dev", "--ignore-scripts", "--no-audit", cwd=home)
            stamp.touch()
    return stamp.parent


def check_types() -> str:
    """Checks the JSDoc types, and each call against the OpenAPI document. Raises AssertionError."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "api.d.ts").write_text(declarations())
        project = {"extends": str(HERE / "tsconfig.json"), "include": ["api.d.ts", str(DIRECTORY)]}
        Path(directory, "tsconfig.json").write_text(json.dumps(project))
        return output_of(node_modules() / ".bin" / "tsc", "--project", directory)


def check_style(*options: str) -> str:
    """Checks lint and format. Raises AssertionError."""
    biome = node_modules() / ".bin" / "biome"
    return output_of(biome, "check", "--error-on-warnings", f"--config-path={HERE}", *options, cwd=DIRECTORY)
