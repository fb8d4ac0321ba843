"""Builds the manual's site: `python docs/site/build.py DIRECTORY` leaves it in DIRECTORY/site.

This script copies the pages to DIRECTORY/pages, adds the generated references and the files that pages link to, and
runs Zensical on the result. docs/README.md is both the home page and the source of the navigation.
"""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import command_line
import python_api
import rest_api
from repository_files import DOCS, site_path, with_linked_files

HERE = Path(__file__).resolve().parent
INDEX = DOCS / "README.md"
# Each generator returns the Markdown of its pages, by path. A page begins with its title.
GENERATORS = {"Python API": python_api.pages, "Commands": command_line.pages, "REST API": rest_api.pages}

Navigation = list[dict[str, "str | Navigation"]]


def navigation_of(index: str, more_references: Navigation) -> Navigation:
    """Reads the index page: `##` headings become tabs, `###` headings sections, and list items pages.

    `more_references` are appended to the last tab.
    """
    tabs: Navigation = [{"Home": INDEX.name}]
    tab = section = tabs
    for line in index.splitlines():
        if line.startswith("## "):
            tab = section = []
            tabs.append({line.removeprefix("## "): tab})
        elif line.startswith("### "):
            section = []
            tab.append({line.removeprefix("### "): section})
        elif link := re.match(r"\* \[(.+?)\]\((.+?)\)", line):
            section.append({link[1]: site_path((DOCS / link[2]).resolve())})
    tab += more_references
    return tabs


def qualify_api_titles(search_index: Path) -> None:
    """Gives the APIs' search results full names, such as `raftsched.client.Client.retry` instead of `retry`.

    Zensical has no weights for pages. It ranks a title by how early the word appears in it, so guides then come first.
    """
    index = json.loads(search_index.read_bytes())
    for section in index["items"]:
        page, _, anchor = section["location"].partition("#")
        if anchor and page.startswith("reference/python/"):
            section["title"] = anchor
        elif anchor and page == "reference/rest/schemas.html":
            section["title"] = f"REST schema {section['title']}"
    search_index.write_text(json.dumps(index))


def build(directory: Path) -> int:
    """Returns Zensical's exit code, which is not 0 if a link is broken."""
    contents = with_linked_files(INDEX)
    references: Navigation = []
    for title, generate in GENERATORS.items():
        pages = generate()
        contents |= pages
        references.append({title: [{text.partition("\n")[0].removeprefix("# "): path} for path, text in pages.items()]})

    for stale in filter(Path.exists, [directory / "pages", directory / "source"]):
        shutil.rmtree(stale)
    python_api.copy_source(directory / "source")
    for name, content in contents.items():
        path = directory / "pages" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
    navigation = navigation_of(INDEX.read_text(encoding="utf-8"), references)
    (directory / "mkdocs.yml").write_text(f"{(HERE / 'site.yml').read_text()}\nnav: {json.dumps(navigation)}\n")
    shutil.copy(HERE / "python_docstrings.py", directory)
    shutil.copy(HERE / "site.css", directory / "pages")
    command = [sys.executable, "-m", "zensical", "build", "--strict", "--clean"]
    exit_code = subprocess.run(command, cwd=directory, check=False).returncode
    if exit_code == 0:
        qualify_api_titles(directory / "site" / "search.json")
    return exit_code


if __name__ == "__main__":
    sys.exit(build(Path(sys.argv[1])))
