"""Decodes the text files that users write, and finds the token in a token file."""

import re

# Concatenated files have a byte order mark (BOM) at the start of each part, and DOS ends a file with Ctrl-Z. Neither is
# visible, so neither may become part of a name or a value.
_FILE_MARKS = re.compile(r"^\ufeff+|\x1a\s*\Z", re.MULTILINE)


class NotUtf8(ValueError):
    """A file is not UTF-8 text. The message quotes none of it, since it may hold secrets. Callers add its name."""

    def __init__(self, line: int) -> None:
        super().__init__(f"line {line} is not UTF-8 text; save as UTF-8")


def decode_text(content: bytes, errors: str = "strict") -> str:
    """Decodes UTF-8, with or without a BOM. `errors` is that of `bytes.decode`. Raises NotUtf8.

    A NUL is always refused: UTF-16 without a BOM is often valid UTF-8, with a NUL beside each letter.
    """
    if (position := content.find(b"\0")) >= 0:
        raise NotUtf8(content.count(b"\n", 0, position) + 1)
    try:
        return _FILE_MARKS.sub("", content.decode("utf-8-sig", errors))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    # Raised outside the handler, so that the error keeps no reference to the content.
    raise NotUtf8(line)


def token_lines(content: bytes) -> list[str]:
    """Returns the lines of a token file, without blank lines and comments. A valid file has one. Raises NotUtf8.

    A token may itself begin with "#", so "#text" is a comment only if some line does not begin with "#".
    """
    lines = [line.strip() for line in decode_text(content).splitlines() if line.strip()]
    return [line for line in lines if not line.startswith("#")] or [line for line in lines if line.split()[0] != "#"]
