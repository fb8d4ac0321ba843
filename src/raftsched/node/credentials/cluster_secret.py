"""Reads the file of cluster secrets. Messages never quote it."""

import re

MIN_LENGTH = 32
# This line admits nodes that have no secret.
NONE = "none"


def read_secrets(content: bytes) -> tuple[str, ...]:
    """The file's lines, apart from blank lines and comments, with NONE last. Raises ValueError."""
    lines = [line.strip() for line in content.decode("utf-8-sig", errors="replace").splitlines()]
    found = {line: number for number, line in enumerate(lines, 1) if line and line.split()[0] != "#"}
    advice = "make one with: raftsched certs secret"
    for line, number in found.items():
        if line != NONE and (len(line) < MIN_LENGTH or not re.fullmatch(r"[!-~]+", line)):
            raise ValueError(
                f"line {number} must be a secret of at least {MIN_LENGTH} ASCII characters without blanks; {advice}"
            )
    if not found:
        raise ValueError(f"holds no secret; {advice}")
    return tuple(sorted(found, key=lambda line: line == NONE))
