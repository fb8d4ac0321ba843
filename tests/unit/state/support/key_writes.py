"""Builds WriteKeys commands."""

import random
from typing import Any

from raftsched.internal.v1.command_pb2 import WriteKeys
from raftsched.model.limits import SMALL_RESULT_MAX_BYTES
from raftsched.v1.dedup_pb2 import KeyWrite

# The smallest value that is stored apart.
LARGE = b"L" * (SMALL_RESULT_MAX_BYTES + 1)


def write(action: str, key: str = "", set_name: str = "", **fields: Any) -> KeyWrite:
    return KeyWrite(action=f"KEY_ACTION_{action}", key=key, set_name=set_name, **fields)


def command(*writes: KeyWrite, writer: int = 0, sequence: int = 1) -> WriteKeys:
    """By default, the writer follows from the writes, so an equal command counts as a repeat."""
    writer = writer or random.Random(b"".join(one.SerializeToString()[:200] for one in writes)).getrandbits(64)
    return WriteKeys(calls=[{"namespace": "default", "writes": writes, "writer": writer, "sequence": sequence}])


def drawn(rng: random.Random) -> KeyWrite:
    """Returns a valid write to one of a few keys and sets."""
    key, name, keep = rng.choice("xyz"), rng.choice("st"), {"seconds": rng.choice([5, 900, 5_000])}
    value = rng.choice([b"", rng.randbytes(4), rng.randbytes(4), rng.randbytes(4) + LARGE])
    stored = {"value": value, "keep": keep, "is_final": rng.random() < 0.2}
    return rng.choice(
        [
            *[write("PUT", key, **stored)] * 2,
            *[write(one, key, name, position=rng.choice([None, 0, 1, 256]), **stored) for one in ("PUT", "JOIN") * 2],
            write("DELETE", key),
            write("LEAVE", key, name),
            write("EXPECT", "", name, size=rng.randrange(4), keep=keep),
            write("GROW", key, name, keep=keep),
            write("CLEAR", rng.choice(["", "x"]), name, keep=keep),
        ]
    )
