"""Parses the cluster secret file: the shared secrets with which nodes authenticate each other, one per line.

Several lines allow a rotation without downtime. Error messages never quote the file.
"""

import logging
import re

from raftsched.common import masking
from raftsched.common.saved_text import decode_text

logger = logging.getLogger(__name__)

MIN_LENGTH = 32
_SECRET = re.compile(rf"[!-~]{{{MIN_LENGTH},}}")
# A line with this word also admits nodes that have no secret, so that a running cluster can introduce one.
NONE = "none"


def read_secrets(content: bytes) -> tuple[str, ...]:
    """Returns the file's distinct lines, without blank lines and comments, and with NONE last. Raises ValueError."""
    lines = [line.strip() for line in decode_text(content).splitlines()]
    found = {line: number for number, line in enumerate(lines, 1) if line and not _is_comment(line)}
    advice = "make one with: raftsched certs secret"
    for line, number in found.items():
        if line != NONE and not _SECRET.fullmatch(line):
            raise ValueError(
                f"line {number} must be a secret of at least {MIN_LENGTH} ASCII characters without blanks; {advice}"
            )
        if line.startswith("#") and len(found) > 1:
            logger.warning('line %d of the cluster secret file is a secret; a comment needs a blank after "#"', number)
    if not found:
        raise ValueError(f"holds no secret; {advice}")
    masking.register("cluster_secret_file", *(line for line in found if line != NONE))
    return tuple(sorted(found, key=lambda line: line == NONE))


def _is_comment(line: str) -> bool:
    """Whether the line begins with "#" and is not a valid secret, which may begin with "#" too.

    A separator such as "####" or "#---" is always a comment, since anybody could guess it.
    """
    return line.startswith("#") and not (_SECRET.fullmatch(line) and re.search(r"[A-Za-z0-9]", line))
