"""Decodes text files as editors and shells save them, and finds the token in a token file."""

import codecs
import re

# UTF-32 is tested first, because its little-endian byte order mark (BOM) begins with that of UTF-16.
_BOMS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
# Concatenated files have a BOM at the start of each part, and DOS ends a file with Ctrl-Z.
_STRAY_BOMS = re.compile(r"^\ufeff+|\x1a\s*\Z", re.MULTILINE)


def decode_text(content: bytes) -> str:
    """Decodes UTF-8, UTF-16 or UTF-32, and drops byte order marks.

    Invalid bytes become lone surrogates, as with "surrogateescape". A legacy encoding cannot be detected reliably, so
    the parsers tolerate such bytes in comments and reject them where they matter.
    """
    try:
        text = content.decode(_encoding(content))
    except UnicodeDecodeError:
        text = content.decode(errors="surrogateescape")
    return _STRAY_BOMS.sub("", text)


def token_lines(content: bytes) -> list[str]:
    """Returns the lines of a token file, without blank lines and comments. A valid file has exactly one.

    A token may itself begin with "#", so "#text" is a comment only if some line does not begin with "#".
    """
    lines = [line.strip() for line in decode_text(content).splitlines() if line.strip()]
    return [line for line in lines if not line.startswith("#")] or [line for line in lines if line.split()[0] != "#"]


def _encoding(content: bytes) -> str:
    for bom, encoding in _BOMS:
        if content.startswith(bom):
            return encoding
    # Without a BOM, the pattern of zero bytes around the first ASCII characters reveals the encoding.
    zeros = "".join("x" if byte else "0" for byte in content[:4])
    return {"x0x0": "utf-16-le", "0x0x": "utf-16-be", "x000": "utf-32-le", "000x": "utf-32-be"}.get(zeros, "utf-8")
