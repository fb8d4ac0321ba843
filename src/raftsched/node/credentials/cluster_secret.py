"""Parses the cluster secret file: the shared secrets with which nodes authenticate each other, one per line.

Several lines allow a rotation without downtime. Error messages never quote the file.
"""

import re

from raftsched import masking

MIN_LENGTH = 32
# A line with this word also admits nodes that have no secret, so that a running cluster can introduce one.
NONE = "none"


def read_secrets(content: bytes) -> tuple[str, ...]:
    """Returns the file's distinct lines, without blank lines and comments, and with NONE last. Raises ValueError."""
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
    masking.register("cluster_secret_file", *(line for line in found if line != NONE))
    return tuple(sorted(found, key=lambda line: line == NONE))
