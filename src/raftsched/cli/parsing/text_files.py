"""Reads the text files that users pass to commands, and normalizes their line endings."""

from pathlib import Path

import click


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


def with_unix_line_ends(text: str) -> str:
    """Converts Windows and classic Mac line endings to newlines."""
    return text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace("\r", "\n")
