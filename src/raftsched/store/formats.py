"""The format number of a stored state. Each level has its own, so a release refuses a state that is too new for it."""

from raftsched.model import levels

# Lower numbers were never released.
_FORMAT_OF_LEVEL_1 = 4


def format_of_level(level: int) -> int:
    return level - levels.LEVEL_1 + _FORMAT_OF_LEVEL_1


def level_of_format(number: int) -> int:
    return number - _FORMAT_OF_LEVEL_1 + levels.LEVEL_1
