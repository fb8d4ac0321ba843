"""The package as users get it: the source archive, the wheel built from it, its dependencies and its top level."""

import ast
import importlib.metadata
import inspect
import os
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest
from google.protobuf import descriptor_pb2
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

import raftsched
from raftsched import client
from raftsched.v1 import job_pb2_grpc
from tests.programs import require_program

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
VERSION = PROJECT["version"]


def python(directory: Path, *arguments: str) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def files_in(directory: Path) -> set[str]:
    paths = [path for path in directory.rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    return {str(path.relative_to(directory)) for path in paths}


@pytest.fixture(scope="module")
def sdist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source archive, unpacked."""
    directory = tmp_path_factory.mktemp("sdist")
    python(ROOT, "-m", "hatchling", "build", "--target", "sdist", "--directory", str(directory))
    with tarfile.open(directory / f"raftsched-{VERSION}.tar.gz") as archive:
        # Python has extraction filters from 3.11.4 on, and warns from 3.12 on if none is chosen.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(directory)
    return directory / f"raftsched-{VERSION}"


@pytest.fixture(scope="module")
def wheel(sdist: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel built from the source archive, unpacked."""
    directory = tmp_path_factory.mktemp("wheel")
    python(sdist, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(directory))
    with zipfile.ZipFile(directory / f"raftsched-{VERSION}-py3-none-any.whl") as archive:
        archive.extractall(directory / "unpacked")
    return directory / "unpacked"


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="this directory is not a git checkout")
def test_the_source_archive_holds_every_committed_file(sdist: Path) -> None:
    command = [require_program("git"), "ls-files", "-z"]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    assert not {name for name in listed.split("\0") if (ROOT / name).is_file()} - files_in(sdist)
    assert os.access(sdist / "tests" / "run", os.X_OK)


def test_the_wheel_holds_the_package_and_the_licence(wheel: Path) -> None:
    metadata = wheel / f"raftsched-{VERSION}.dist-info"
    assert set(wheel.iterdir()) == {
        wheel / name for name in ("raftsched", "_raftsched_kombu.py", "raftsched_kombu.pth", metadata)
    }
    assert not files_in(ROOT / "src" / "raftsched") - files_in(wheel / "raftsched")
    assert {"index.html", "main.js", "lib/dom.js", "styles/theme.css"} <= files_in(wheel / "raftsched" / "dashboard")
    assert (metadata / "licenses" / "LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes()


def test_the_public_protos_compile_from_the_wheel(wheel: Path, tmp_path: Path) -> None:
    public = {name for name in files_in(ROOT / "proto") if name.startswith("raftsched/v1/")}
    python(wheel, "-m", "grpc_tools.protoc", "-I.", f"--descriptor_set_out={tmp_path / 'api'}", *public)
    compiled = descriptor_pb2.FileDescriptorSet.FromString((tmp_path / "api").read_bytes())
    assert {file.name for file in compiled.file} == public


def test_the_package_runs_as_a_module(wheel: Path) -> None:
    assert VERSION in python(wheel, "-m", "raftsched", "--version")


def test_the_top_level_gives_the_version_and_the_classes_of_the_sdk() -> None:
    assert raftsched.__version__ == VERSION
    for name in client.__all__:
        if isinstance(getattr(client, name), type):
            assert getattr(raftsched, name) is getattr(client, name)
    assert not hasattr(raftsched, "Clint")


def test_the_lazy_exports_are_those_that_type_checkers_see() -> None:
    imports = [node for node in ast.walk(ast.parse(inspect.getsource(client))) if isinstance(node, ast.ImportFrom)]
    typed = {alias.name: node.module for node in imports for alias in node.names if alias.name in client.__all__}
    assert typed == {name: f"raftsched.client.{module}" for name, module in client._MODULE_OF.items()}
    assert sorted(typed) == sorted(client.__all__)


def test_the_sdk_is_loaded_on_first_use(tmp_path: Path) -> None:
    show = "print('raftsched.client' in sys.modules, 'grpc' in sys.modules)"
    steps = ["import sys; from raftsched import __version__, model", "from raftsched import Client", "Client()"]
    program = "".join(f"{step}; {show}; " for step in steps)
    assert python(tmp_path, "-c", program).splitlines() == ["False False", "True False", "True True"]


def test_the_minimum_grpc_version_is_the_one_that_the_stubs_require() -> None:
    client_project = tomllib.loads((ROOT / "clients" / "python" / "pyproject.toml").read_text())["project"]
    for project in (PROJECT, client_project):
        (grpcio,) = (one for one in map(Requirement, project["dependencies"]) if one.name == "grpcio")
        assert f">={job_pb2_grpc.GRPC_GENERATED_VERSION}" in map(str, grpcio.specifier)


def test_the_constraints_pin_every_dependency_of_the_tests() -> None:
    lines = (ROOT / ".ci" / "constraints.txt").read_text().splitlines()
    pins = {canonicalize_name(line.split("==")[0]): line.split("==")[1] for line in lines if "==" in line}
    left = [*PROJECT["dependencies"], *PROJECT["optional-dependencies"]["dev"]]
    # `pip freeze` leaves setuptools out.
    seen = {"setuptools"}
    while left:
        wanted = Requirement(left.pop(0))
        name = canonicalize_name(wanted.name)
        if name == PROJECT["name"]:
            left += [one for extra in wanted.extras for one in PROJECT["optional-dependencies"][extra]]
        elif name not in seen and (wanted.marker is None or wanted.marker.evaluate({"extra": ""})):
            seen.add(name)
            assert name in pins, f"add {name} to .ci/constraints.txt"
            assert pins[name] in wanted.specifier
            left += importlib.metadata.requires(name) or ()
