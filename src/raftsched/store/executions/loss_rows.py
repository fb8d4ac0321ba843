"""The table `losses`. A row is removed with its execution; model/losses.py explains the fields.

execution u64 -> excused u8, run_ms u64, journal_length u32, lowest f64, highest f64, then checksums of u32 each
"""

import struct

from raftsched.model.losses import Losses
from raftsched.store.environment import Reads
from raftsched.store.writer import Writer

_HEAD = struct.Struct(">BQIdd")
_CHECKSUM = struct.Struct(">I")


def get(reads: Reads, execution_key: bytes) -> Losses:
    if (value := reads.get(reads.tables.losses, execution_key)) is None:
        return Losses()
    excused, run_ms, journal_length, lowest, highest = _HEAD.unpack_from(value)
    checksums = tuple(checksum for (checksum,) in _CHECKSUM.iter_unpack(value[_HEAD.size :]))
    return Losses(excused, run_ms, journal_length, lowest, highest, checksums)


def put(writer: Writer, execution_key: bytes, losses: Losses) -> None:
    head = _HEAD.pack(losses.excused, losses.run_ms, losses.journal_length, losses.lowest, losses.highest)
    writer.put(writer.tables.losses, execution_key, head + b"".join(map(_CHECKSUM.pack, losses.checksums)))
