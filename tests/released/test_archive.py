"""The archive is the sealed release's code, and only one module of the package knows of it."""

import pytest

from raftsched.node.conversion import archive
from tests.released import seal
from tests.released.releases import ROOT


def test_the_committed_archive_is_built_from_the_sealed_release() -> None:
    is_same = seal.build() == archive.ARCHIVE.read_bytes()
    assert is_same, "nobody edits the archive; `python -m tests.released.seal` builds it again"


@pytest.mark.suite("short")
def test_only_its_loader_names_the_archive_or_its_package() -> None:
    package = ROOT / "src" / "raftsched"
    names = (archive.ARCHIVE.stem, archive.PACKAGE, "zipimport")
    naming = {path for path in package.rglob("*.py") if any(name in path.read_text() for name in names)}
    assert naming == {package / "node" / "conversion" / "archive.py"}


@pytest.mark.suite("short")
def test_only_the_conversion_and_salvage_use_the_loader() -> None:
    package = ROOT / "src" / "raftsched"
    users = {path for path in package.rglob("*.py") if "conversion.archive" in path.read_text()}
    assert {path for path in users if path.parent.name != "conversion"} == {package / "node" / "salvage.py"}
