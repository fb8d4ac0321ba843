"""Builds the archive that converts old stores: `python -m tests.released.seal` writes it from the release's commit.

The archive is the release's state machine with all that it imports, as a package of another name. Nothing else is
changed, and nobody edits it. If a new Python or library breaks it, add the smallest possible entry to `PATCHES`.
"""

import ast
import io
import re
import zipfile
from collections.abc import Iterable, Iterator, Mapping

from raftsched.node.conversion.archive import ARCHIVE, PACKAGE
from tests.released.releases import RELEASES

(SEALED,) = (release for release in RELEASES if str(release) == "1.0.0")
# The modules that conversion/archive.py and the golden logs use.
ENTRIES = ("state.machine", "state.queries.cluster", "store.content", "store.image", "store.scratch")
# By file: a text that occurs once in it, and its replacement.
PATCHES: dict[str, tuple[str, str]] = {}


def build(package: str = PACKAGE, entries: Iterable[str] = ENTRIES) -> bytes:
    """Returns the archive. It is not compressed, because the bytes would then depend on the build of zlib."""
    with zipfile.ZipFile(SEALED.wheel) as wheel:
        files = {name: wheel.read(name).decode() for name in wheel.namelist() if name.endswith(".py")}
    # The release's own file imports the SDK.
    files["raftsched/__init__.py"] = f'"""The state machine of raftsched {SEALED}."""\n'
    for name, (old, new) in PATCHES.items():
        assert files[name].count(old) == 1, name
        files[name] = files[name].replace(old, new)
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        for name in sorted(_closure(files, entries)):
            member = zipfile.ZipInfo(name.replace("raftsched", package, 1))
            member.create_system = 3  # Unix, wherever this runs
            archive.writestr(member, _renamed(name, files[name], package))
    return packed.getvalue()


def _closure(files: Mapping[str, str], entries: Iterable[str]) -> set[str]:
    found: set[str] = set()
    wanted = [f"raftsched.{entry}" for entry in entries]
    while wanted:
        module = wanted.pop()
        for name in {f"{module.replace('.', '/')}{end}" for end in (".py", "/__init__.py")} & files.keys() - found:
            found.add(name)
            wanted += [module.rpartition(".")[0], *_imports(files[name])]
    return found


def _imports(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("raftsched"):
            yield from (node.module, *(f"{node.module}.{alias.name}" for alias in node.names))


def _renamed(name: str, source: str, package: str) -> str:
    """Renames the imports, and in a stub also the proto package, which must not clash with the live one.

    The new name is as long as the old one, so the stub's serialized descriptor stays valid. Any other "raftsched" may
    be stored data, such as the class of an error.
    """
    assert len(package) == len("raftsched")
    if name.endswith("_pb2.py"):
        return source.replace("raftsched", package)
    return re.sub(r"^( *from )raftsched\b", rf"\1{package}", source, flags=re.MULTILINE)


if __name__ == "__main__":
    ARCHIVE.write_bytes(build())
