"""The bounds and the meaning of the fields of a WriteKeys call, which the API and the state machine share."""

from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.v1.dedup_pb2 import (
    KEY_ACTION_CLEAR,
    KEY_ACTION_DELETE,
    KEY_ACTION_EXPECT,
    KEY_ACTION_GROW,
    KEY_ACTION_JOIN,
    KEY_ACTION_LEAVE,
    KEY_ACTION_PUT,
    KeyAction,
    KeyWrite,
    WriteKeysRequest,
)

# The `keep` of what never expires. The resulting times still fit into the store's keys.
FOREVER_MS = 1_000 * limits.YEAR_MS
# What was deleted leaves a tombstone for this long, so that a late copy of an earlier write cannot bring it back.
TOMBSTONE_MS = 10 * limits.MINUTE_MS
_MAX_SEQUENCE = 1 << 63

_OF_SETS = frozenset({"action", "set_name", "keep", "keep_forever"})
_OF_VALUES = _OF_SETS | {"key", "value", "is_final", "position"}
# The fields that each action takes, and those that it needs.
_FIELDS: dict[int, tuple[frozenset[str], tuple[str, ...]]] = {
    KEY_ACTION_PUT: (_OF_VALUES | {"if_version"}, ("key",)),
    KEY_ACTION_DELETE: (frozenset({"action", "key"}), ("key",)),
    KEY_ACTION_JOIN: (_OF_VALUES, ("key", "set_name")),
    KEY_ACTION_LEAVE: (frozenset({"action", "key", "set_name"}), ("key", "set_name")),
    KEY_ACTION_EXPECT: (_OF_SETS | {"size"}, ("set_name",)),
    KEY_ACTION_GROW: (_OF_SETS | {"key"}, ("key", "set_name")),
    KEY_ACTION_CLEAR: (_OF_SETS | {"key", "generation"}, ("set_name",)),
}


def check(call: WriteKeysRequest) -> None:
    """Raises InvalidField."""
    most = limits.DEDUP_BULK_MAX_REQUESTS
    if not 1 <= len(call.writes) <= most:
        raise InvalidField(f"{len(call.writes):,} writes; 1–{most} are allowed", field="writes", limit=str(most))
    if call.sequence >= _MAX_SEQUENCE:
        raise InvalidField(f"must be below {_MAX_SEQUENCE}", field="sequence")
    for at, write in enumerate(call.writes):
        _check_write(write, f"writes[{at}].")


def _check_write(write: KeyWrite, path: str) -> None:
    if write.action not in _FIELDS:
        raise InvalidField(f"must be one of {', '.join(map(_name, _FIELDS))}", field=path + "action")
    allowed, needed = _FIELDS[write.action]
    given = {field.name: value for field, value in write.ListFields()}
    if others := given.keys() - allowed:
        raise InvalidField(f"must be unset for {_name(write.action)}", field=path + min(others))
    for name in ("key", "set_name"):
        if not (name in needed) <= len(given.get(name, "")) <= limits.DEDUP_KEY_MAX_LENGTH:
            raise InvalidField(f"must be 1–{limits.DEDUP_KEY_MAX_LENGTH} characters", field=path + name)
    if (size_bytes := len(given.get("value", b""))) > (most := limits.KEY_VALUE_MAX_BYTES):
        message = f"{size_bytes:,} bytes are too many; at most {most:,} are allowed: split the value over several keys"
        raise InvalidField(message, field=path + "value", limit=str(most))
    if "position" in given and not write.set_name:
        raise InvalidField("needs a set to join", field=path + "position")
    if "keep" in given and (write.keep_forever or not limits.DEDUP_KEEP_MIN_MS <= keep_ms(write) <= limits.HORIZON_MS):
        raise InvalidField("must be 1 second to 100 years, and excludes keep_forever", field=path + "keep")


def _name(action: int) -> str:
    return KeyAction.Name(action).removeprefix("KEY_ACTION_")


def keep_ms(write: KeyWrite) -> int:
    if write.keep_forever:
        return FOREVER_MS
    if not write.HasField("keep"):
        return limits.DEDUP_KEEP_DEFAULT_MS
    return write.keep.seconds * 1_000 + write.keep.nanos // 1_000_000


def only_removes(call: WriteKeysRequest) -> bool:
    return all(write.action in (KEY_ACTION_DELETE, KEY_ACTION_LEAVE, KEY_ACTION_CLEAR) for write in call.writes)
