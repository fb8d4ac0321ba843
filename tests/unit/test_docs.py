"""The docs name only pages and files that exist, and their prose follows the rules of CONTRIBUTING.md."""

import dataclasses
import inspect
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsched import client
from tests.unit.pages import PAGES, PATHS, ROOT, prose, relative

WIDTH = 120
# These words are capitalised only at the start of a sentence, a heading or a table cell.
VAGUE_START = re.compile(r"\b(?:What|Who|Those|Which|Of|As)\s.{0,40}")
THE_RULE_ITSELF = "What, Who, Those, Which, Of or As."
PAGE_NAME = re.compile(r"(?:docs/[\w/-]+|[\w/]*[A-Z]{4})\.md\b(?:#[\w-]+)?")
# The docs tell readers to write these files.
READERS_FILES = {"mail.py", "send.py"}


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


def public_docstrings() -> Iterator[tuple[str, str]]:
    yield client.__name__, client.__doc__ or ""
    for name in client.__all__:
        public = getattr(client, name)
        yield name, public.__doc__ or ""
        for attribute, member in inspect.getmembers(public):
            if not attribute.startswith("_") and (inspect.isfunction(member) or isinstance(member, property)):
                yield f"{name}.{attribute}", member.__doc__ or ""


def test_the_checks_notice_faults() -> None:
    readme = ROOT / "README.md"
    assert exists("docs/schedules.md#when-clocks-change", readme)
    assert not exists("docs/schedules.md#no-such-heading", readme)
    assert not exists("docs/no-such-page.md", readme)
    assert vague_sentences("Jobs wait. What\nis due fires.") == ["What is due fires."]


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
    protos = (ROOT / "proto" / "raftsched" / "v1").glob("*.proto")
    texts = [
        *((relative(page), prose(page)) for page in PAGES),
        *((relative(path), path.read_text(encoding="utf-8")) for path in protos),
        *public_docstrings(),
    ]
    assert [(place, sentence) for place, text in texts for sentence in vague_sentences(text)] == []


@pytest.mark.parametrize("settings", [client.JobSpec, client.RetryPolicy, client.Retention])
def test_every_setting_of_a_job_is_explained(settings: type) -> None:
    entries = re.findall(r"^    ([\w, ]+): ", inspect.getdoc(settings) or "", re.MULTILINE)
    assert {name for entry in entries for name in entry.split(", ")} == {
        field.name for field in dataclasses.fields(settings)
    }
