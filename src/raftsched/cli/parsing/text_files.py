"""Reads the text files that users pass to commands, and handles their legacy encodings and line endings."""

import re
from pathlib import Path

import click

_UNDECODED = re.compile("[\udc80-\udcff]")
_WINDOWS_1252 = {0xDC00 + byte: bytes([byte]).decode("cp1252", "replace") for byte in range(0x80, 0x100)}


def read_file(file: Path, max_mib: int) -> bytes:
    """Returns the content of a file, or of standard input for "-". Raises ValueError with the cause."""
    try:
        with click.open_file(str(file), "rb") as opened:
            content: bytes = opened.read((max_mib << 20) + 1)
    except OSError as error:
        raise ValueError(error.strerror) from error
    if len(content) > max_mib << 20:
        raise ValueError(f"the file is larger than {max_mib} MiB, the limit for this kind of file")
    return content


def has_undecoded(text: str) -> bool:
    """Whether a text from `decode_text` contains bytes that were not valid UTF-8."""
    return _UNDECODED.search(text) is not None


def without_undecoded(text: str) -> str:
    """Decodes the bytes that were not valid UTF-8 as Windows-1252, which includes the letters of Latin-1."""
    return text.translate(_WINDOWS_1252) if has_undecoded(text) else text


def with_unix_line_ends(text: str) -> str:
    """Converts Windows and classic Mac line endings to newlines."""
    return text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace("\r", "\n")
