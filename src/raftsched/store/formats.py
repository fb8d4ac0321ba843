"""Converts between the format number that a store records and the cluster's level.

Each level has its own format number, so that an old release refuses a state that is too new for it.
"""

from raftsched.model import levels
from raftsched.model.errors import OtherFormat

# Lower numbers were never released.
_FIRST_FORMAT = 4


def format_of_level(level: int) -> int:
    return level - levels.FIRST + _FIRST_FORMAT


def level_of_format(number: int) -> int:
    return number - _FIRST_FORMAT + levels.FIRST


def check_level(subject: object, level: int, release: str) -> None:
    """Raises OtherFormat unless this release supports the level. The error names `subject`, and suggests `release`."""
    if level > levels.HIGHEST:
        raise OtherFormat(
            f"{subject} is at level {level}, and this release runs levels up to {levels.HIGHEST}: "
            f"install raftsched {release} or later"
        )
    if level < levels.FIRST:
        raise OtherFormat(f"{subject} has format {format_of_level(level)}, which no release has written")
