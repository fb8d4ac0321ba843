"""Finds the repository's Markdown pages, and splits a page into prose and code."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_DIRECTORIES = (".ci", ".github", "bench", "clients", "cluster", "docs", "examples", "proto", "src", "tests")
_NOT_OURS = {"__pycache__", "node_modules", "raftsched.egg-info", ".venv"}
_BUILT = ("clients/java/target", "clients/typescript/dist", "clients/typescript/src/gen")
_FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def is_ours(path: Path) -> bool:
    """Whether the path belongs to the project, and is not a file that a tool installed or built in the clone."""
    inside = path.relative_to(ROOT)
    return _NOT_OURS.isdisjoint(inside.parts) and not any(map(inside.is_relative_to, _BUILT))


# The files and directories of the project.
PATHS = [
    *ROOT.iterdir(),
    *(path for directory in _DIRECTORIES for path in (ROOT / directory).rglob("*") if is_ours(path)),
]
PAGES = sorted(path for path in PATHS if path.suffix == ".md")


def relative(path: Path) -> str:
    return str(path.relative_to(ROOT))


def prose(page: Path) -> str:
    return _FENCED.sub("", page.read_text(encoding="utf-8"))


def code_blocks(page: Path, language: str) -> list[str]:
    return [code for tag, code in _FENCED.findall(page.read_text(encoding="utf-8")) if tag == language]
