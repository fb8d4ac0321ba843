"""Checks the payloads of jobs when they are deployed, so that a mistake does not wait for the first run.

The payload of `shell.run` has a fixed format. That of an HTTP worker is an opaque request body under any handler name,
so only its content type can be compared with it.
"""

import json
from dataclasses import replace
from typing import Any

from raftsched.cli.apply.outline import KeyPath
from raftsched.cli.apply.value_types import InvalidValue, warn_at
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.worker.shell_payload import SHELL_HANDLER, InvalidPayload, read_payload
from raftsched.client import JobSpec
from raftsched.model.content_types import is_json, is_valid_json


def check_payload(handler: str, payload: bytes) -> None:
    """Warns if a shell worker could not run a payload from the command line."""
    if handler != SHELL_HANDLER:
        return
    try:
        read_payload(payload)
    except InvalidPayload as error:
        warn(f"a shell worker cannot run this job: {error}")


def warn_about_content_type(job: JobSpec, key_path: KeyPath) -> None:
    """Warns if the payload contradicts the content type, by which a web application would parse it."""
    if not job.content_type or job.payload is None:
        return
    warn_here = warn_at((*key_path, "payload"))
    if not isinstance(job.payload, str):
        if isinstance(job.payload, dict | list) and not is_json(job.content_type):
            warn_here(f"is sent as JSON, but content_type is {job.content_type[:100]}; write the payload as text")
    elif is_json(job.content_type) and not is_valid_json(_encoded(job.payload)):
        warn_here(f"is text that is not JSON, but content_type is {job.content_type[:100]}")


def checked_shell_job(job: JobSpec, written: Any, key_path: KeyPath) -> JobSpec:
    """Validates a file's job for `shell.run`, and returns it with every variable as a string. Raises InvalidValue.

    `written` is the payload with its scalars as the file spells them, so that `VERSION: 1.10` does not become 1.1.
    `key_path` is the job's place in the file.
    """
    here, payload = (*key_path, "payload"), job.payload
    if payload is None:
        raise InvalidValue(here, f'is missing; {SHELL_HANDLER} needs a table with a command, such as "df -h"')
    if isinstance(payload, dict):
        payload = _as_written(payload, written, ("command", "stdin"))
        if isinstance(variables := payload.get("env"), dict):
            payload["env"] = _as_written(variables, written["env"], tuple(variables))
    try:
        shell = read_payload(_encoded(payload))
    except InvalidPayload as error:
        raise InvalidValue((*here, *error.keys), str(error)) from None
    # A payload that is given as JSON text stays unchanged, unless a variable has to become a string.
    if (
        isinstance(payload, str)
        and shell.env
        and (parsed := json.loads(_encoded(payload), parse_int=float))["env"] != shell.env
    ):
        payload = json.dumps(parsed | {"env": shell.env})
    return replace(job, payload=payload)


def _as_written(values: dict[str, Any], written: dict[str, Any], keys: tuple[str, ...]) -> dict[str, Any]:
    """Returns `values`, in which each scalar under `keys`, other than null, is the text that the file has for it."""
    return values | {key: str(written[key]) for key in keys if isinstance(values.get(key), str | int | float)}


def _encoded(payload: Any) -> bytes:
    return (payload if isinstance(payload, str) else json.dumps(payload)).encode(errors="surrogatepass")
