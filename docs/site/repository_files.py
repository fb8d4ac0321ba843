"""Brings files from outside docs/ into the site, so that the links of the plain Markdown files work there too.

A page such as ARCHITECTURE.md stays a page. A source file becomes a page that shows its text, and a directory becomes
a list of its files. All of them appear below repository/.
"""

import os
import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent

# Matches code, which must stay as it is, or the path in a link's target.
_CODE_OR_LINK = re.compile(r"^ *```.*?^ *```$|(?:(?<=\]\()|(?<=\]: ))(?![a-z]+:)(?P<path>[\w./@-]+)", re.M | re.S)
_UNSEARCHED = "---\nsearch:\n  exclude: true\n---\n"


def site_path(path: Path) -> str:
    """The path within the site of a file or directory of the repository."""
    if path.is_relative_to(DOCS) and path.suffix in (".md", ".png", ".json"):
        return path.relative_to(DOCS).as_posix()
    # The site generator leaves out names that begin with a dot.
    name = re.sub(r"(^|/)\.", r"\1", path.relative_to(ROOT).as_posix())
    return f"repository/{name}" if path.suffix in (".md", ".png") else f"repository/{name}.md"


def with_linked_files(index: Path) -> dict[str, str | bytes]:
    """The content of this page and of every file that can be reached from it, by site path, with links adapted."""
    contents: dict[str, str | bytes] = {}
    pending = [index]
    while pending:
        path = pending.pop()
        if site_path(path) not in contents:
            contents[site_path(path)] = _content(path, pending)
    return contents


def _content(path: Path, linked: list[Path]) -> str | bytes:
    """The file's content in the site. Appends the files that it links to to `linked`."""
    if path.suffix == ".md":
        return _with_site_links(path.read_text(encoding="utf-8"), path, linked)
    if not site_path(path).endswith(".md"):
        return path.read_bytes()
    heading = f"{_UNSEARCHED}# {path.relative_to(ROOT)}\n\n"
    if path.is_dir():
        items = [f"* [{one.name}]({path.name}/{one.name})" for one in sorted(path.iterdir()) if one.is_file()]
        return heading + _with_site_links("\n".join(items), path, linked)
    # Highlighting the benchmarks' long result files would slow the build.
    language = "text" if path.suffix in (".json", ".jsonl") else path.suffix.removeprefix(".")
    return f"{heading}````{language}\n{path.read_text(encoding='utf-8')}\n````\n"


def _with_site_links(text: str, origin: Path, linked: list[Path]) -> str:
    def adapt(match: re.Match[str]) -> str:
        # A link to a missing file stays as it is, so that the strict build reports it.
        if not match["path"] or not (target := (origin.parent / match["path"]).resolve()).exists():
            return match[0]
        linked.append(target)
        return os.path.relpath(site_path(target), Path(site_path(origin)).parent)

    return _CODE_OR_LINK.sub(adapt, text)
