"""The dashboard's files pass the type check, the linter and the formatter, and follow the project's conventions."""

from raftsched.api.http.dashboard import DIRECTORY
from tests.dashboard.tools import HERE, check_style, check_types


def test_types_check_and_calls_match_the_openapi_document() -> None:
    assert check_types() == ""


def test_biome_finds_nothing() -> None:
    assert check_style() == ""


def test_files_start_with_a_comment_and_are_short() -> None:
    texts = {path: path.read_text() for path in DIRECTORY.rglob("*") if path.suffix in (".js", ".css")}
    assert [
        path for path, text in texts.items() if not text.startswith(("// ", "/* ")) or text.count("\n") >= 500
    ] == []


def test_the_lock_file_names_no_registry() -> None:
    assert '"resolved"' not in (HERE / "package-lock.json").read_text(), "use --omit-lockfile-registry-resolved"
