"""Reads the command of a shell job from its payload."""

import json
import re

from raftsched.store import keys
from raftsched.store.environment import Reads

# A payload may have megabytes, so its command is looked for only at its beginning, and may be cut off.
PAYLOAD_BYTES = 16_384
_COMMAND = re.compile(rb'(?<!\\)"command"\s*:\s*"((?:[^"\\]|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4}){0,1000})')


def command_of_job(reads: Reads, job: int) -> str:
    """Returns the first 1,000 characters of a shell job's command, or "" if it has none."""
    return command_in(_payload_of(reads, job))


def payload_digest(reads: Reads, job: int) -> str:
    """Is equal for the shell jobs that have the same command, user, variables and input."""
    return keys.digest_key([reads.get(reads.tables.payloads, keys.pack_id(job)) or b""]).hex()


def _payload_of(reads: Reads, job: int) -> bytes:
    return reads.get_part(reads.tables.payloads, keys.pack_id(job), 0, PAYLOAD_BYTES) or b""


def command_in(payload: bytes) -> str:
    if (found := _COMMAND.search(payload)) is None:
        return ""
    command: str = json.loads(f'"{found[1].decode(errors="replace")}"', strict=False)
    # JSON can spell half of a surrogate pair, which no message can hold.
    return command.encode(errors="replace").decode()
