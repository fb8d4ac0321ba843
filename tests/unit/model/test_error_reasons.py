"""The manual lists every reason that a node can give."""

import re
from pathlib import Path

from raftsched.model import errors

PAGE = Path(__file__).parents[3] / "docs" / "errors.md"


def test_the_table_of_reasons_matches_the_errors() -> None:
    classes = [one for one in vars(errors).values() if isinstance(one, type) and issubclass(one, errors.RaftschedError)]
    listed = re.findall(r"^\| `(\w+)` \| `(\w+)` \|", PAGE.read_text(), re.MULTILINE)
    assert sorted(listed) == sorted({(error.reason, error.code.name) for error in classes})
