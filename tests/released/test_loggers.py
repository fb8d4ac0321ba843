"""Users set levels and filters by a logger's name, so the name stays when its module moves."""

import re
import zipfile
from collections.abc import Iterable

import pytest

from tests.released.releases import PREVIOUS, ROOT


def logger_names(sources: Iterable[tuple[str, str]]) -> set[str]:
    """Returns the logger names in these modules, each given as its path and its text."""
    return {
        name or path.removesuffix(".py").replace("/", ".")
        for path, text in sources
        for name in re.findall(r'getLogger\((?:"([\w.]+)"|__name__)\)', text)
    }


@pytest.mark.parametrize("package", ["raftsched.client", "raftsched.cli"])
def test_the_loggers_in_users_processes_keep_their_names(package: str) -> None:
    with zipfile.ZipFile(PREVIOUS.wheel) as wheel:
        then = logger_names((name, wheel.read(name).decode()) for name in wheel.namelist() if name.endswith(".py"))
    source = ROOT / "src"
    now = logger_names((str(path.relative_to(source)), path.read_text()) for path in source.rglob("*.py"))
    promised = {name for name in then if name.startswith(f"{package}.")}
    assert promised
    unreleased = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert promised - now == set(re.findall(rf"The logger `({package}\.[\w.]+)` is gone", unreleased))
