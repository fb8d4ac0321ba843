"""Escapes the characters that a terminal would interpret, or that its encoding lacks."""

import codecs
import io
import json
import re
import sys
import textwrap
import traceback
from types import TracebackType

# These characters are escaped. Control characters can inject terminal commands, bidirectional overrides reorder text,
# Unicode's line and paragraph separators can forge a line, and surrogates cannot be encoded.
_UNSAFE = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
_INDENT = "    "


def escape_controls(text: str) -> str:
    """Replaces terminal control characters by visible escapes, such as \\x1b. Tabs and newlines are kept."""
    return _UNSAFE.sub(lambda found: ascii(found[0])[1:-1], text.replace("\r\n", "\n"))


def escape_log_text(text: str) -> str:
    """Like `escape_controls`, and indents the lines after the first, so that none looks like the start of a record."""
    return re.sub(r"\n(?=\S)", f"\n{_INDENT}", escape_controls(text))


def escaped_traceback(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> str:
    """Formats an exception for a log. Python's own lines keep their form, by which log collectors recognize them."""
    whole = traceback.TracebackException(kind, error, trace, compact=True)
    chained: traceback.TracebackException | None = whole
    while chained:
        if isinstance(notes := getattr(chained, "__notes__", None), list):
            vars(chained)["__notes__"] = [textwrap.indent(str(note), _INDENT) for note in notes]
        chained = chained.__cause__ or chained.__context__
    # The sentence between two chained exceptions is a part that begins with an empty line.
    parts = (part if part.startswith("\n") else escape_log_text(part) for part in whole.format())
    return "".join(parts).removesuffix("\n")


def escape_json_controls(document: str) -> str:
    """Like `escape_controls`, but keeps a JSON document valid and its value the same."""
    return _UNSAFE.sub(lambda found: f"\\u{ord(found[0]):04x}", document)


def escape_missing_characters() -> None:
    """Makes standard output and standard error write a character that their encoding lacks as \\u65e5.

    This form of escape keeps a JSON document valid and its value the same.
    """
    codecs.register_error(__name__, _escaped)
    for stream in (sys.stdout, sys.stderr):
        # A UTF-8 stream with a lenient error handler is left alone, so that non-UTF-8 bytes in file names pass through.
        if isinstance(stream, io.TextIOWrapper) and (stream.errors == "strict" or "utf" not in stream.encoding.lower()):
            stream.reconfigure(errors=__name__)


def _escaped(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end
