"""Compiles the small C libraries that tests preload into nodes and the browser."""

import functools
import shutil
import subprocess
import tempfile
from pathlib import Path


@functools.cache
def compiled(source: Path) -> tuple[Path, str]:
    """Compiles a C file. Returns the library's path, and a reason to skip the test, which is "" on success."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        return Path(), "cc is not installed; on Debian, .ci/tools installs it"
    library = Path(tempfile.mkdtemp(prefix="raftsched-preloaded-")) / f"{source.stem}.so"
    command = [compiler, "-O2", "-shared", "-fPIC", "-o", str(library), str(source), "-ldl", "-lpthread"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return library, f"the C compiler cannot build {source.name}: {done.stderr}" if done.returncode else ""
