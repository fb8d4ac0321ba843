"""Records the fixtures of a release from its commit: `python -m tests.released.record COMMIT`."""

import argparse
import lzma
import shutil
import tarfile
import tempfile
import tomllib
from contextlib import closing
from pathlib import Path

from tests.released.mixed import MixedCluster
from tests.released.releases import HERE, ROOT, install, output_of


def record(commit: str, into: Path, scratch: Path) -> Path:
    """Returns the new folder, named after the commit's version. An existing folder is never changed."""
    source, made = scratch / "source", scratch / "made"
    output_of("git", "clone", ROOT, source)
    output_of("git", "checkout", output_of("git", "rev-parse", commit).strip(), cwd=source)
    folder = into / tomllib.loads((source / "pyproject.toml").read_text())["project"]["version"]
    if folder.exists():
        raise SystemExit(f"{folder} exists: the fixtures of a release never change")
    made.mkdir()
    constraints = Path(shutil.copy(source / ".ci" / "constraints.txt", made))
    install(scratch / "venv", f"{source}[dev]", constraints)
    python = str(scratch / "venv" / "bin" / "python")
    output_of(python, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", made, source)
    _pack(made / "surface.json.xz", output_of(python, "-m", "tests.released.surface").encode())
    with tarfile.open(made / "proto.tar.xz", "w:xz") as archive:
        archive.add((source / "proto").resolve(), "proto")
    _record_data(python, made, scratch)
    _record_golden_logs(python, made, source)
    return Path(shutil.copytree(made, folder))


def _record_data(python: str, made: Path, scratch: Path) -> None:
    """Fills a cluster, backs it up and kills its nodes."""
    with closing(MixedCluster(scratch / "data")) as cluster:
        cluster.start_all(python)
        # From standard input, so that the stored tracebacks name no folder.
        facts = output_of(python, "-", *cluster.addresses.values(), given=(HERE / "stored.py").read_text())
        cluster.operate("backup", scratch / "cluster.backup")
    _pack(made / "facts.json.xz", facts.encode())
    _pack(made / "cluster.backup.xz", (scratch / "cluster.backup").read_bytes())
    with tarfile.open(made / "data.tar.xz", "w:xz") as archive:
        for number in cluster.nodes:
            archive.add(cluster.data_dir(number), f"data/node-{number}")


def _record_golden_logs(python: str, made: Path, source: Path) -> None:
    environment = ("env", f"PYTHONPATH={HERE}", f"GOLDEN_LOGS={made / 'golden.jsonl.xz'}")
    tests = ("tests/unit/state", "tests/sim/test_seeds.py::test_a_cluster_keeps_its_promises_under_faults")
    output_of(*environment, python, "-m", "pytest", "-p", "golden_plugin", *tests, cwd=source)


def _pack(path: Path, content: bytes) -> None:
    path.write_bytes(lzma.compress(content))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.released.record", description=__doc__)
    parser.add_argument("commit", help="the commit that is released")
    parser.add_argument(
        "--into", type=Path, default=HERE, help="the parent of the new folder (default: tests/released)"
    )
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        print(record(given.commit, given.into, Path(temporary)))
