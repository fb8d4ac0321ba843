"""The docs name only pages and files that exist, and prose and comments follow the rules of CONTRIBUTING.md."""

import dataclasses
import inspect
import re
from pathlib import Path

import pytest

from raftsched import client
from tests.unit.pages import PAGES, PATHS, ROOT, prose, relative

WIDTH = 120
# These words are capitalised only at the start of a sentence, a heading or a table cell.
VAGUE_START = re.compile(r"\b(?:What|Who|Those|Which|Of|As)\s.{0,40}")
THE_RULE_ITSELF = "What, Who, Those, Which, Of or As."
COMMENT = re.compile(r'""".*?"""|/\*.*?\*/|(?:#|//) [^\n]*', re.DOTALL)
PAGE_NAME = re.compile(r"(?:docs/[\w/-]+|[\w/]*[A-Z]{4})\.md\b(?:#[\w-]+)?")
# The docs tell readers to write these files.
READERS_FILES = {"mail.py", "manage.py", "send.py", "shop.py"}


def vague_sentences(text: str) -> list[str]:
    return VAGUE_START.findall(" ".join(text.split()).replace(THE_RULE_ITSELF, ""))


def links(page: Path) -> list[str]:
    """The targets of a page's links within the repository."""
    targets = re.findall(r"(?:\]\(|^\[[\w-]+\]: )([^\s)]+)", prose(page), re.MULTILINE)
    return [target for target in targets if "://" not in target]


def exists(target: str, origin: Path) -> bool:
    """Whether a link from the page `origin` leads to a file, and to a heading if it names one."""
    name, _, anchor = target.partition("#")
    path = origin.parent / name if name else origin
    if not anchor or not path.exists():
        return path.exists()
    headings = re.findall(r"^#+ (.+)$", prose(path), re.MULTILINE)
    return anchor in {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def comments(source: str) -> str:
    """The comments and docstrings of Python, JavaScript or a proto."""
    return " ".join(COMMENT.findall(source))


def test_the_checks_notice_faults() -> None:
    readme = ROOT / "README.md"
    assert exists("docs/schedules.md#when-clocks-change", readme)
    assert not exists("docs/schedules.md#no-such-heading", readme)
    assert not exists("docs/no-such-page.md", readme)
    assert vague_sentences("Jobs wait. What\nis due fires.") == ["What is due fires."]
    for source in (
        '"""Jobs wait.\n\nOf each one."""',
        "x = 1  # Of each one.",
        "// Of each one.",
        "/** Of each one. */",
    ):
        assert vague_sentences(comments(source))


def test_links_lead_to_files_and_headings() -> None:
    assert [(relative(page), link) for page in PAGES for link in links(page) if not exists(link, page)] == []


def test_every_page_of_the_manual_can_be_reached_from_the_readme() -> None:
    reached = [ROOT / "README.md"]
    for page in reached:
        linked = {(page.parent / link.partition("#")[0]).resolve() for link in links(page)}
        reached += linked.intersection(PAGES).difference(reached)
    assert [relative(page) for page in PAGES if page.is_relative_to(ROOT / "docs") and page not in reached] == []


def test_source_files_that_the_docs_name_exist() -> None:
    known = [f"/{relative(path)}" for path in PATHS]
    missing = [
        (relative(page), name)
        for page in PAGES
        for name in re.findall(r"`([\w@/.-]+\.(?:py|proto|md|mjs|c))`", prose(page))
        if name not in READERS_FILES and not any(path.endswith(f"/{name}") for path in known)
    ]
    assert missing == []


def test_pages_that_help_texts_messages_and_comments_name_exist() -> None:
    named = [
        (relative(path), page)
        for path in PATHS
        if path.suffix in {".py", ".proto", ".service", ".toml"} and not path.is_relative_to(ROOT / "tests")
        for page in re.findall(PAGE_NAME, path.read_text(encoding="utf-8"))
    ]
    assert named
    assert [(path, page) for path, page in named if not exists(page, ROOT / "README.md")] == []


def test_pages_are_wrapped() -> None:
    too_long = [
        f"{relative(page)}:{number}"
        for page in PAGES
        for number, line in enumerate(page.read_text(encoding="utf-8").splitlines(), 1)
        # Markdown cannot wrap the row of a table.
        if len(line) > WIDTH and not line.startswith("|")
    ]
    assert too_long == []


def test_sentences_start_with_their_subject() -> None:
    sources = [
        path
        for path in PATHS
        if path.suffix in {".py", ".js", ".proto"}
        and relative(path).startswith(("src/", "proto/"))
        and "_pb2" not in path.name
    ]
    assert sources
    texts = [
        *((relative(page), prose(page)) for page in PAGES),
        *((relative(path), comments(path.read_text(encoding="utf-8"))) for path in sources),
    ]
    assert [(place, sentence) for place, text in texts for sentence in vague_sentences(text)] == []


@pytest.mark.parametrize("settings", [client.JobSpec, client.RetryPolicy, client.Retention])
def test_every_setting_of_a_job_is_explained(settings: type) -> None:
    entries = re.findall(r"^    ([\w, ]+): ", inspect.getdoc(settings) or "", re.MULTILINE)
    assert {name for entry in entries for name in entry.split(", ")} == {
        field.name for field in dataclasses.fields(settings)
    }
