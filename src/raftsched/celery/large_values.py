"""Splits a value that is too large for one key or one payload over several keys.

The caller first writes the parts, and then stores the short *reference* that it gets in the value's place. A part's key
depends on the whole value, so no part ever changes, and no reader can see half a value or a mixture of two.
"""

import hashlib
import re
from typing import TYPE_CHECKING

from raftsched.client.types.key_values import KeyWrite

if TYPE_CHECKING:
    from raftsched.celery.broker import Broker

# Each part is one entry of the Raft log. Larger ones would delay the cluster's other commits.
_PART_BYTES = 1024 * 1024
_REFERENCE = re.compile(r"[0-9a-f]{32}/([1-9]\d{0,4})")


def reference_of(owner: str, value: bytes) -> str:
    digest = hashlib.sha256(hashlib.sha256(owner.encode(errors="surrogatepass")).digest())
    digest.update(value)
    return f"{digest.hexdigest()[:32]}/{len(_starts(value))}"


def _starts(value: bytes) -> range:
    return range(0, len(value) or 1, _PART_BYTES)


def write(broker: "Broker", owner: str, value: bytes, keep_s: float) -> str:
    """Stores the parts, and returns the reference. A repeat returns the same one, and renews `keep_s`.

    Different owners share no parts, so each can delete its own. `keep_s` may be `math.inf`.
    """
    reference = reference_of(owner, value)
    for key, start in zip(keys_of(reference), _starts(value), strict=True):
        broker.write_keys([KeyWrite.put(key, value[start : start + _PART_BYTES], keep=keep_s)])
    return reference


def read(broker: "Broker", reference: str) -> bytes | None:
    """Returns the whole value, or None if it has expired or been deleted. Raises ValueError for a wrong reference."""
    parts = []
    for key in keys_of(reference):
        if (found := broker.read_keys([key]).get(key)) is None or found.value is None:
            return None
        parts.append(found.value)
    return b"".join(parts)


def deletes(reference: str) -> list[KeyWrite]:
    """Returns the writes that delete the parts. Raises ValueError for a wrong reference."""
    return [KeyWrite.delete(key) for key in keys_of(reference)]


def keys_of(reference: str) -> list[str]:
    if (match := _REFERENCE.fullmatch(reference)) is None:
        raise ValueError(f"{reference[:80]!r} is no reference to a large value")
    return [f"celery/part/{reference}/{number}" for number in range(int(match[1]))]
