"""Builds the *hidden form* of a shell job's payload, which has only the program and the user, and refuses it as input.

The form carries its own flag, so it is recognized wherever it has been in between, such as in an editor or a file.
`cli/worker/shell_payload.py` has the format of a real payload.
"""

import json
from typing import Any

from raftsched.model.errors import InvalidField
from raftsched.model.main_program import shortened


def hidden_form(payload: bytes) -> bytes:
    """Returns what callers get who may not see the command. A payload of another format shows nothing."""
    document = _document(payload)
    command, user = (one if isinstance(one := document.get(key), str) else None for key in ("command", "user"))
    hidden = {"command": shortened(command or ""), "user": user, "hidden": True}
    return json.dumps(hidden, ensure_ascii=False).encode(errors="replace")


def refuse_hidden_form(payload: bytes) -> None:
    """Raises InvalidField for a hidden form, even an edited one, because it would take the real command's place."""
    if b'"hidden"' in payload and "hidden" in _document(payload):
        message = "lacks the command's arguments, env and stdin, which were hidden from its reader"
        raise InvalidField(f"{message}; read the job with a role that may change it", field="payload")


def _document(payload: bytes) -> dict[str, Any]:
    try:
        document = json.loads(payload)
    except (ValueError, RecursionError):
        return {}
    return document if isinstance(document, dict) else {}
