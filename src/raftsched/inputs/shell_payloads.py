"""Refuses the payload of a shell command that seems to hold a password, because every viewer can read a payload."""

import json
from collections.abc import Iterator

from raftsched.common.secret_forms import is_secret
from raftsched.common.shell_passwords import PASSWORD_ADVICE, password_places
from raftsched.model.errors import InvalidField

# A search holds the GIL, for up to 2 µs per character. So it covers only this much of one payload.
_SEARCHED_LENGTH = 65_536
# The fixed cost of searching a text, in characters.
_TEXT_COST = 32
_NAMED_PLACES, _PLACE_MAX_LENGTH = 5, 60


def refuse_passwords(payload: bytes) -> None:
    """Raises InvalidField, which names the places and never quotes a value. A payload of another format passes."""
    places: list[str] = []
    left = _SEARCHED_LENGTH
    for name, text in _texts(payload):
        if left <= 0:
            break
        variable, searched = name[:left], text[:left]
        left -= len(variable) + len(searched) + _TEXT_COST
        if not variable:
            places += password_places(searched)
        elif is_secret(variable, searched) or password_places(searched):
            # What follows an equals sign is probably a value.
            places.append(variable.partition("=")[0])
    if places:
        named = " and ".join(place[:_PLACE_MAX_LENGTH] for place in places[:_NAMED_PLACES])
        raise InvalidField(f"seems to hold a password, in {named}. {PASSWORD_ADVICE}", field="payload")


def _texts(payload: bytes) -> Iterator[tuple[str, str]]:
    """Yields the command, each variable with its name, and the input. `cli/worker/shell_payload.py` has the format."""
    try:
        document = json.loads(payload, parse_int=str, parse_float=str)
    except (ValueError, RecursionError):
        return
    if isinstance(document, dict):
        variables = env.items() if isinstance(env := document.get("env"), dict) else ()
        for part in ([("", document.get("command"))], variables, [("", document.get("stdin"))]):
            yield from ((name, text) for name, text in part if isinstance(text, str))
