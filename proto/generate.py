"""Regenerates the gRPC stubs, the SDK's enums and the shared errors in src/: `python proto/generate.py [TARGET_DIR]`.

The sources are the .proto files and python.toml in this directory.
"""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import textwrap
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2

PROTO_DIR = Path(__file__).resolve().parent
SRC_DIR = PROTO_DIR.parent / "src"
# Stubs refuse a grpcio or protobuf older than their compiler's, so this version sets the floors in pyproject.toml.
COMPILER = "grpcio-tools==1.66.2"
# The compiler has wheels for these versions of Python.
COMPILER_PYTHONS = ("3.13", "3.12", "3.11")
# The plugin of mypy-protobuf that types the services. protoc types only the messages.
TYPES_PLUGIN = Path(sysconfig.get_path("scripts")) / "protoc-gen-mypy_grpc"
# The lines between the two markers in an errors.py.
GENERATED_PART = re.compile(r"(?<=to the end marker!\n).*(?=^# End of the generated part)", re.DOTALL | re.MULTILINE)


class NoCompiler(SystemExit):
    """This machine has no Python that can run the compiler."""


def generate(target_dir: Path) -> None:
    """Writes every generated file, in packages below target_dir."""
    if not TYPES_PLUGIN.exists():
        raise SystemExit("mypy-protobuf is not installed; `tests/run --version` brings .venv up to date")
    python, version = compiler_python()
    target_dir = target_dir.resolve()
    target_dir.mkdir(parents=True, exist_ok=True)
    sources = sorted(str(path.relative_to(PROTO_DIR)) for path in PROTO_DIR.rglob("*.proto"))
    arguments = [python, "-m", "grpc_tools.protoc", f"-I{PROTO_DIR}"]
    arguments += [f"--{kind}={target_dir}" for kind in ("python_out", "pyi_out", "grpc_python_out")]
    arguments += [f"--plugin={TYPES_PLUGIN}", f"--mypy_grpc_out=quiet:{target_dir}"]
    with tempfile.NamedTemporaryFile() as described:
        arguments += ["--include_source_info", f"--descriptor_set_out={described.name}", *sources]
        environment = os.environ | {"PYTHONPATH": str(_compiler_dir(version))}
        if subprocess.run(arguments, env=environment, check=False).returncode:
            raise SystemExit("protoc failed; its message is above")
        files = descriptor_pb2.FileDescriptorSet.FromString(described.read()).file
    public = [file for file in files if file.package == "raftsched.v1"]
    for file in public:
        _write_comments(file, target_dir)
    tables = tomllib.loads((PROTO_DIR / "python.toml").read_text(encoding="utf-8"))
    _write_enums(public, target_dir, **tables["enums"])
    _write_errors(tables["errors"], target_dir)
    # protoc writes a service file for each .proto, also for those that have no service.
    for path in target_dir.rglob("*_pb2_grpc.py"):
        if "def add_" not in path.read_text():
            path.unlink()
            path.with_suffix(".pyi").unlink()


def compiler_python() -> tuple[str, str]:
    """The path and version of this interpreter, or else of an older one on PATH. Raises NoCompiler."""
    if (own := sysconfig.get_python_version()) in COMPILER_PYTHONS:
        return sys.executable, own
    for version in COMPILER_PYTHONS:
        found = shutil.which(f"python{version}")
        # A version manager's shim exists even for versions that are not selected.
        if found and not subprocess.run([found, "-V"], capture_output=True, check=False).returncode:
            return found, version
    names = " or ".join(f"python{version}" for version in COMPILER_PYTHONS)
    raise NoCompiler(f"{COMPILER} does not run on Python {own}; put {names} on PATH to generate the stubs")


def _compiler_dir(version: str) -> Path:
    """The directory that holds the compiler, apart from the newer packages of .venv.

    The first call installs it there.
    """
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "raftsched"
    directory = cache / f"{COMPILER.replace('==', '-')}-{version}-{sysconfig.get_platform()}"
    if not directory.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as scratch:
            fresh = Path(scratch) / "compiler"
            install = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", f"--target={fresh}", COMPILER]
            install += [f"--python-version={version}", "--only-binary=:all:"]
            if subprocess.run(install, check=False).returncode:
                raise SystemExit(f"{COMPILER} could not be installed for Python {version}; pip's message is above")
            try:
                fresh.rename(directory)
            except OSError:
                # Another checkout may have been quicker.
                if not directory.exists():
                    raise
    return directory


def _write_comments(file: descriptor_pb2.FileDescriptorProto, target_dir: Path) -> None:
    """The stubs lack the comments, which the OpenAPI document needs."""
    entries = "".join(f"    {name!r}: {text!r},\n" for name, text in _comments(file))
    source = f"# Generated from {file.name} by proto/generate.py. DO NOT EDIT!\nCOMMENTS = {{\n{entries}}}\n"
    _write(target_dir / file.name.replace(".proto", "_pb2_comments.py"), source)


def _comments(file: descriptor_pb2.FileDescriptorProto) -> Iterator[tuple[str, str]]:
    """Yields the full name of each element that has a comment, with that comment."""
    for location in file.source_code_info.location:
        # The path to an element alternates between the number of a list and a position in that list.
        if location.leading_comments and len(location.path) % 2 == 0:
            element, name = file, file.package
            for number, position in zip(location.path[::2], location.path[1::2], strict=True):
                element = getattr(element, element.DESCRIPTOR.fields_by_number[number].name)[position]
                name += f".{element.name}"
            yield name, "\n\n".join(" ".join(part.split()) for part in location.leading_comments.split("\n\n"))


def _write_enums(
    files: list[descriptor_pb2.FileDescriptorProto],
    target_dir: Path,
    modules: dict[str, list[str]],
    any_case: list[str],
) -> None:
    """Writes the SDK's StrEnums. Members lose the prefix of their enum, and the comments become the docstring."""
    values = {enum.name: [value.name for value in enum.value] for file in files for enum in file.enum_type}
    comments = {name.removeprefix("raftsched.v1."): text for file in files for name, text in _comments(file)}
    for module, names in modules.items():
        source = "# Generated from the .proto files by proto/generate.py. DO NOT EDIT!\nfrom enum import StrEnum\n"
        if set(names) & set(any_case):
            source += "\nfrom raftsched.client.enums import _AnyCase\n"
        for name in names:
            if name not in comments:
                raise SystemExit(f"python.toml lists {name}, so a public .proto file needs that enum, with a comment")
            bullets = members = ""
            for value in values[name]:
                member = value.removeprefix(f"{_upper_snake_case(name)}_")
                members += f'    {member} = "{member}"\n'
                if text := comments.get(f"{name}.{value}"):
                    bullets += _wrapped(f"* {member}: {text}", indent=6)
            docstring = _wrapped('"""' + comments[name], indent=4) + (bullets and f"\n{bullets}")
            source += f'\n\nclass {name}({"_AnyCase" if name in any_case else "StrEnum"}):\n{docstring}    """\n\n'
            source += f'    __module__ = "raftsched.client.types.{module}"\n\n{members}'
        _write(target_dir / f"raftsched/client/enums/{module}.py", source)


def _write_errors(errors: dict[str, dict[str, Any]], target_dir: Path) -> None:
    """Rewrites the generated part of both errors.py.

    The classes stay in those modules because failure reports, retry policies and pickles use their qualified names.
    """
    head = '\n\nclass {name}({bases}):\n    """{message}"""\n\n'
    node = sdk = by_reason = ""
    for name, given in errors.items():
        error = {"name": name, "reason": _upper_snake_case(name), "bases": "RaftschedError"} | given
        in_node, in_sdk = error | error.get("node", {}), error | error.get("sdk", {})
        node += (head + '    code = Code.{code}\n    reason = "{reason}"\n').format_map(in_node)
        sdk += (head + '    default_reason = "{reason}"\n').format_map(in_sdk)
        by_reason += '    "{reason}": {name},\n'.format_map(in_sdk)
    sdk += f"\n\n_BY_REASON: dict[str, type[RaftschedError]] = {{\n{by_reason}}}\n"
    for path, part in (("raftsched/model/errors.py", node), ("raftsched/client/errors.py", sdk)):
        before, after = GENERATED_PART.split((SRC_DIR / path).read_text(encoding="utf-8"), maxsplit=1)
        _write(target_dir / path, f"{before}{part}\n\n{after}")


def _upper_snake_case(name: str) -> str:
    return re.sub(r"\B(?=[A-Z])", "_", name).upper()


def _wrapped(text: str, indent: int) -> str:
    """Returns the text as lines of a class's docstring. `indent` applies from the second line on."""
    return (
        textwrap.fill(text, 120, initial_indent="    ", subsequent_indent=" " * indent, break_on_hyphens=False) + "\n"
    )


def _write(path: Path, source: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(source, encoding="utf-8")


if __name__ == "__main__":
    generate(Path(sys.argv[1]) if len(sys.argv) > 1 else SRC_DIR)
