"""The docs name only pages and files that exist, and prose and comments follow the rules of CONTRIBUTING.md."""

import dataclasses
import inspect
import re
from pathlib import Path

import pytest

from raftsched import client
from tests.unit.pages import PAGES, PATHS, ROOT, prose, relative
from tests.unit.retired_words import retired_words_in

WIDTH = 120
# Generated and recorded files, and the two files that have to spell the retired words.
UNCHECKED_FOR_WORDS = re.compile(
    r"_pb2|\.pb\.go$|\.png$|lock\.json$|go\.sum$|^LICENSE|^bench/results/|^tests/released/\d|retired_words|test_docs\.py"
)
PAGE_NAME = re.compile(r"(?:docs/[\w/-]+|[\w/]*[A-Z]{4})\.md\b(?:#[\w-]+)?")
# The docs tell readers to write these files.
READERS_FILES = {"mail.py", "manage.py", "send.py", "shop.py"}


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


def test_the_checks_notice_faults() -> None:
    readme = ROOT / "README.md"
    assert exists("docs/cron.md#daylight-saving-time", readme)
    assert not exists("docs/cron.md#no-such-heading", readme)
    assert not exists("docs/no-such-page.md", readme)


def test_links_lead_to_files_and_headings() -> None:
    assert [(relative(page), link) for page in PAGES for link in links(page) if not exists(link, page)] == []


def test_the_index_lists_every_page_of_the_manual() -> None:
    index = ROOT / "docs" / "README.md"
    listed = {
        (index.parent / link).resolve() for link in re.findall(r"^\* \[.+?\]\((.+?)\)", prose(index), re.MULTILINE)
    }
    assert [
        relative(page) for page in PAGES if page.is_relative_to(index.parent) and page not in {index, *listed}
    ] == []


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


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("def wake_crews(): ...", ["crews"]),
        ("class FirePump: ...", ["pump"]),
        ("MOST_HEIRS = 3", ["heirs"]),
        ("Their answers were ideal.", []),
        ("Their screws sparkle.", []),
        ('"census": True,  # released name', []),
    ],
)
def test_retired_words_are_noticed_in_prose_and_identifiers(text: str, found: list[str]) -> None:
    assert [word for _, word, _ in retired_words_in("example.py", text)] == found


def test_no_file_uses_a_retired_word() -> None:
    files = [path for path in PATHS if path.is_file() and not UNCHECKED_FOR_WORDS.search(relative(path))]
    assert len(files) > 1000
    assert [
        f"{relative(path)}:{line}: say {usual!r} instead of {word!r}"
        for path in files
        for line, word, usual in retired_words_in(relative(path), path.read_text(encoding="utf-8", errors="replace"))
    ] == []


@pytest.mark.parametrize("settings", [client.JobSpec, client.RetryPolicy, client.Retention])
def test_every_setting_of_a_job_is_explained(settings: type) -> None:
    entries = re.findall(r"^    (\w[\w, ]*): ", inspect.getdoc(settings) or "", re.MULTILINE)
    assert {name for entry in entries for name in entry.split(", ")} == {
        field.name for field in dataclasses.fields(settings)
    }


def test_each_release_in_the_changelog_opens_with_changed_behaviour_and_then_up_to_five_highlights() -> None:
    order = ("Before you upgrade", "Highlights", "Added", "Changed", "Fixed")
    _, *releases = (ROOT / "CHANGELOG.md").read_text().split("\n## ")
    assert releases
    for release in releases:
        opening, *sections = release.split("\n### ")
        titles = [section.partition("\n")[0] for section in sections]
        assert not re.search(r"^[-*] ", opening, re.MULTILINE), opening
        assert titles == [title for title in order if title in titles], opening
        assert titles[0] == order[0], opening
        assert len(re.findall(r"^[-*] ", sections[titles.index("Highlights")], re.MULTILINE)) <= 5, opening
