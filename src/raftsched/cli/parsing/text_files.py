"""Reads and decodes the text files that users pass to commands, whatever their encoding and line endings."""

import codecs
import re
from pathlib import Path

import click

# UTF-32 is tested first, because its little-endian byte order mark (BOM) begins with that of UTF-16.
_BOMS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_UNDECODED = re.compile("[\udc80-\udcff]")
_WINDOWS_1252 = {0xDC00 + byte: bytes([byte]).decode("cp1252", "replace") for byte in range(0x80, 0x100)}
# Concatenated files have a BOM at the start of each part, and DOS ends a file with Ctrl-Z.
_STRAY_BOMS = re.compile(r"^\ufeff+|\x1a\s*\Z", re.MULTILINE)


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


def decode_text(content: bytes) -> str:
    """Decodes UTF-8, UTF-16 or UTF-32, and drops byte order marks.

    Invalid bytes become lone surrogates, as with "surrogateescape". A legacy encoding cannot be detected reliably, so
    the parsers tolerate such bytes in comments and reject them where they matter; see `has_undecoded`.
    """
    try:
        text = content.decode(_encoding(content))
    except UnicodeDecodeError:
        text = content.decode(errors="surrogateescape")
    return _STRAY_BOMS.sub("", text)


def has_undecoded(text: str) -> bool:
    """Whether a text from `decode_text` contains bytes that were not valid UTF-8."""
    return _UNDECODED.search(text) is not None


def without_undecoded(text: str) -> str:
    """Decodes the bytes that were not valid UTF-8 as Windows-1252, which includes the letters of Latin-1."""
    return text.translate(_WINDOWS_1252) if has_undecoded(text) else text


def with_unix_line_ends(text: str) -> str:
    """Converts Windows and classic Mac line endings to newlines."""
    return text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace("\r", "\n")


def _encoding(content: bytes) -> str:
    for bom, encoding in _BOMS:
        if content.startswith(bom):
            return encoding
    # Without a BOM, the pattern of zero bytes around the first ASCII characters reveals the encoding.
    zeros = "".join("x" if byte else "0" for byte in content[:4])
    return {"x0x0": "utf-16-le", "0x0x": "utf-16-be", "x000": "utf-32-le", "000x": "utf-32-be"}.get(zeros, "utf-8")
