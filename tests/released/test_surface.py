"""Programs that were written against the previous release still find its messages, functions, commands and options."""

import re
from pathlib import Path

import pytest

from tests.conformance.builds import typescript_tools
from tests.released.releases import PREVIOUS, RELEASES, ROOT, output_of
from tests.released.surface import breaks, surface

# The internal protos must keep their wire format, but not their names. These patterns apply the current names to the
# released files, so that buf still reports every other change.
INTERNAL_RENAMES = {
    r"\bWalk\b": "WorkflowOperation",
    r"\bWalkAction\b": "WorkflowAction",
    r"\bWALK_ACTION_": "WORKFLOW_ACTION_",
    r"\bWORKFLOW_ACTION_DRAIN\b": "WORKFLOW_ACTION_RETIRE",
    r"\bHoldJobs\b": "SuppressJobs",
    r"\bhold_jobs\b": "suppress_jobs",
    r"\bheld_workflow\b": "suppressed_workflow",
    r"\bholds_level\b": "pins_level",
    r"\bbool damaged\b": "bool corrupt",
    r"\blittle_room\b": "low_space_bytes",
    r"\bBulkStep\b": "BulkSlice",
    r"\bbulk_step\b": "bulk_slice",
    r"\benum Step\b": "enum Phase",
    r"\bStep step\b": "Phase phase",
    r"\bSTEP_": "PHASE_",
    r"\bstep_ms\b": "bucket_ms",
}


@pytest.mark.suite("short")
def test_api_sdk_and_command_line_keep_their_surface() -> None:
    assert breaks(PREVIOUS.document("surface"), surface()) == []


A, B = ["a", "POSITIONAL_OR_KEYWORD", ""], ["b", "POSITIONAL_OR_KEYWORD", "1"]


@pytest.mark.suite("short")
@pytest.mark.parametrize(
    ("name", "old", "new", "is_break"),
    [
        ("call f", [A, B], [A], True),
        ("call f", [A, B], [B, A], True),
        ("call f", [B], [B, A], True),
        ("call f", [B], [[*B[:2], "2"]], True),
        ("call f", [B], [[*B[:2], ""]], True),
        ("call f", [A], [["a", "KEYWORD_ONLY", ""]], True),
        ("call f", [A], [A, B], False),
        ("call f", [A], [[*A[:2], "None"]], False),
        ("option raftsched --x", [False, False, False, 1], None, True),
        ("option raftsched --x", [False, False, False, 1], [False, False, True, 1], True),
        ("bases E", ["E", "ValueError"], ["E"], True),
    ],
)
def test_breaking_changes_are_distinguished_from_additions(name: str, old: object, new: object, is_break: bool) -> None:
    assert bool(breaks({"part": {name: old}}, {"part": {name: new}})) == is_break


# buf is installed with the TypeScript SDK's tools.
@pytest.mark.suite("sdks")
def test_buf_finds_no_lint_and_no_breaking_change(tmp_path: Path) -> None:
    buf = typescript_tools() / ".bin" / "buf"
    assert output_of(buf, "lint", ROOT / "proto") == ""
    for release in RELEASES:
        released = release.extract("proto", tmp_path / str(release))
        for file in released.glob("raftsched/internal/v1/*.proto"):
            for pattern, name in INTERNAL_RENAMES.items():
                file.write_text(re.sub(pattern, name, file.read_text()))
        assert output_of(buf, "breaking", ROOT / "proto", "--against", released) == ""
