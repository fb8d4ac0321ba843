"""Prints the output of attempts as it arrives, without letting a handler control the terminal.

A terminal gets colours, and progress bars that rewrite their own line. A pipe or a file gets neither colours nor the
earlier states of a progress bar. Every other control character is escaped. Only the output and its gaps go to standard
output, and headings and remarks to standard error.
"""

import os
import re
import sys
from collections.abc import Iterable

import click

from raftsched.client import OutputPart
from raftsched.common.escapes import escape_controls

# A colour (SGR), the erasure of the current line, a carriage return or a newline.
_ALLOWED = re.compile(r"(\x1b\[[0-9;:]{0,60}m|\x1b\[[012]?K|\r|\n)")
# The beginning of such a sequence, whose rest may come with the next part.
_UNFINISHED = re.compile(r"\x1b(\[[0-9;:]{0,60})?\Z")
_RESET = "\x1b[0m"
# A pipe gets a longer line before it has ended.
_LONGEST_LINE = 65_536


class OutputFilter:
    """Converts one stream of text, which may be cut anywhere."""

    def __init__(self, *, is_terminal: bool, has_colours: bool = True) -> None:
        self._is_terminal, self._has_colours = is_terminal, is_terminal and has_colours
        self._unfinished = ""
        # Whether the current line has text, and whether a colour may be in effect.
        self._is_in_line = self._is_coloured = False
        # Only for a pipe: the current line's text that is not passed on yet, and whether the next text replaces it.
        self._line, self._has_returned = "", False

    def convert(self, text: str) -> str:
        text = self._unfinished + text
        cut = found.start() if (found := _UNFINISHED.search(text)) else len(text)
        self._unfinished = text[cut:]
        return "".join(map(self._convert_token, filter(None, _ALLOWED.split(text[:cut]))))

    def end(self) -> str:
        """Returns the rest, which ends the line and the colour."""
        rest, self._unfinished = self._convert_token(self._unfinished) if self._unfinished else "", ""
        reset, self._is_coloured = _RESET * self._is_coloured, False
        return rest + reset + (self._convert_token("\n") if self._is_in_line else "")

    def _convert_token(self, token: str) -> str:
        if token == "\n":
            line, self._line, self._is_in_line = self._line, "", False
            return line + token
        if _ALLOWED.fullmatch(token):
            is_colour = token.endswith("m")
            self._has_returned |= token == "\r"
            self._is_coloured |= is_colour and self._has_colours
            return token if (self._has_colours if is_colour else self._is_terminal) else ""
        self._is_in_line, text = True, escape_controls(token)
        if self._is_terminal:
            return text
        self._line, self._has_returned = ("" if self._has_returned else self._line) + text, False
        if len(self._line) < _LONGEST_LINE:
            return ""
        line, self._line = self._line, ""
        return line


def print_output(parts: Iterable[OutputPart]) -> None:
    text = OutputFilter(is_terminal=sys.stdout.isatty(), has_colours=not os.environ.get("NO_COLOR"))
    token = 0
    try:
        for part in parts:
            if part.attempt_token != token and (token or part.attempt > 1):
                _write(text.end())
                click.echo(f"--- attempt {part.attempt} ---", err=True)
            token = part.attempt_token
            if part.omitted_bytes:
                _write(f"{text.end()}[... {part.omitted_bytes:,} bytes omitted ...]\n")
            _write(text.convert(part.text))
            if part.remark:
                _write(text.end() if sys.stdout.isatty() else "")
                click.echo(escape_controls(part.remark), err=True)
    finally:
        _write(text.end())


def _write(text: str) -> None:
    click.echo(text, nl=False, color=True)
