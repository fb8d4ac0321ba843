"""Turns what a command has written for a terminal into the plain text of an error or a log line."""

import re

from raftsched.model.error_patterns import last_of_each_pattern, worst_line

# The escape sequences of ECMA-48: control sequences such as colours, operating system commands such as titles and
# links, and the short ones. The first two may be cut off by the end of the text.
_ESCAPE = re.compile(r"\x1b(?:\[[0-?]*[ -/]*(?:[@-~]|\Z)|\][^\a\x1b\n]*\a?|[ -/]*[0-~]|\Z)")
# Moves the cursor to the first column, like a carriage return.
_FIRST_COLUMN = re.compile(r"\x1b\[[01]?G")
_BACKSPACES = re.compile(r"(\x08+)")
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f]")


def plain_text(text: str) -> str:
    """Removes escape sequences, and keeps only the last state of a line that was redrawn, such as a progress bar."""
    lines = _ESCAPE.sub("", _FIRST_COLUMN.sub("\r", text)).split("\n")
    return "\n".join(_last_state(line) if "\r" in line or "\b" in line else line for line in lines)


def telling_part(text: str, most_characters: int) -> str:
    """Shortens plain text to the lines around the last one that sounds like an error, or else to the last lines.

    A text that is too long first loses all but the last of any similar lines, so that they do not push out the others.
    """
    lines = [line for line in map(str.strip, _CONTROL.sub("", text).split("\n")) if line]
    if len("\n".join(lines)) > most_characters:
        lines = last_of_each_pattern(lines, 1)
    first = worst_line(lines)
    part = "\n".join(lines[first:])
    for line in reversed(lines[:first]):
        if len(line) + len(part) >= most_characters:
            break
        part = f"{line}\n{part}"
    return part if len(part) <= most_characters else part[: most_characters - 1] + "…"


def _last_state(line: str) -> str:
    shown: list[str] = []
    for part in _BACKSPACES.split(next((one for one in reversed(line.split("\r")) if one.strip()), "")):
        if part.startswith("\b"):
            del shown[-len(part) :]
        else:
            shown += part
    return "".join(shown)
