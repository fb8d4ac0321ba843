"""Parses sizes with units, for the settings of workers and nodes."""

import re
from decimal import Decimal

_SIZE = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,9})?)(?:b|bytes|([kmgt])(b|ib?))")


def parse_size(text: str) -> int:
    """Reads "512MiB", "1.5 GiB" and "1GB" (1,000,000,000) as bytes. Raises ValueError."""
    found = _SIZE.fullmatch("".join(text.lower().split()))
    if found is None:
        raise ValueError(f"{text!r} is not a size: write a number with a unit, such as 512MiB, 2GiB or 1GB")
    power = "kmgt".index(found[2]) + 1 if found[2] else 0
    return int(Decimal(found[1]) * (1000 if found[3] == "b" else 1024) ** power)
