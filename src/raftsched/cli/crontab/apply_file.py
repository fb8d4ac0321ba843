"""Writes the jobs of an import as a file for `raftsched apply`, and reads back the jobs of such a file.

All text is quoted, so that no format reads a variable such as 1e5 or a command such as `true` as anything but text.
"""

import json
import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass, replace
from datetime import datetime, timedelta
from enum import Enum
from pathlib import Path
from typing import Any

from raftsched.cli.apply.manifest import Manifest
from raftsched.cli.crontab.jobs import APPLICATION_PREFIX, ImportedJob, ImportOptions
from raftsched.cli.crontab.plans import ImportPlan
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.printing.output import duration_ms
from raftsched.client import CalendarUse, JobSpec
from raftsched.client.messages.payloads import encode_payload
from raftsched.model.durations import format_duration

_HEADER = "# Written by `raftsched crontab import`. Deploy it with: raftsched apply FILE --prune"
_FIRST_KEYS = ("handler", "cron", "time_zone", "queue", "payload")


def read_written(path: Path, options: ImportOptions, move_from: str) -> list[ImportedJob]:
    """Returns the crontab's jobs in the file that is about to be overwritten, if it exists.

    Raises Failure if the file cannot be written, or if it was not written by an import.
    """
    if path.suffix.lower() not in _FORMATS:
        raise Failure(f"--write {path}: the name must end in {', '.join(_FORMATS)}", exit_code=USAGE)
    if not os.access(path.resolve().parent, os.W_OK | os.X_OK):
        raise Failure(f"--write {path}: its directory is missing or not writable", exit_code=USAGE)
    if not path.exists() or not path.stat().st_size:
        return []
    manifest = Manifest([path])
    if not (application := manifest.top_level("application")).startswith(APPLICATION_PREFIX):
        message = f"--write {path}: the file exists, and no import has written it"
        raise Failure(message, exit_code=USAGE, advice="choose another name, or remove the file")
    jobs = [ImportedJob(one) for one in manifest.resources if isinstance(one, JobSpec)]
    former = replace(options, queue=move_from or options.queue)
    return jobs if application in (options.application, former.application) else []


def write_plan(path: Path, plan: ImportPlan, namespace: str) -> None:
    """Replaces the file atomically. Raises Failure."""
    document: dict[str, Any] = {"application": plan.options.application}
    document |= {"namespace": namespace} if namespace else {}
    document["jobs"] = {one.spec.name: _job(one.spec) for one in plan.planned}
    text = "".join(f"{line}\n" for line in _FORMATS[path.suffix.lower()](document))
    target = path.resolve()
    try:
        with tempfile.TemporaryDirectory(dir=target.parent) as directory:
            draft = Path(directory, target.name)
            draft.write_text(text, encoding="utf-8")
            if target.exists():
                draft.chmod(target.stat().st_mode)
            draft.replace(target)
    except OSError as error:
        raise Failure(f"--write {path}: {error.strerror}") from error


def _job(spec: JobSpec) -> dict[str, Any]:
    given = _settings(spec, JobSpec(""))
    # Without its name as a key, `apply` would warn that a job such as x-ray/backup may be a template.
    if not given["name"].startswith("x-"):
        del given["name"]
    return {key: given[key] for key in (*_FIRST_KEYS, *given)}


def _settings(value: Any, default: Any) -> dict[str, Any]:
    names = (one.name for one in fields(value))
    return {name: _value(getattr(value, name)) for name in names if getattr(value, name) != getattr(default, name)}


def _value(value: Any) -> Any:
    if isinstance(value, Enum):
        return value.name.lower()
    if isinstance(value, timedelta):
        return format_duration(duration_ms(value))
    if isinstance(value, datetime):
        return value.isoformat()
    if isinstance(value, CalendarUse):
        return f"{value.calendar}:{value.rule.name.lower().replace('_', '-')}"
    if isinstance(value, list | tuple):
        return [*map(_value, value)]
    if isinstance(value, Mapping):
        return dict(sorted(value.items()))
    return _settings(value, type(value)()) if is_dataclass(value) and not isinstance(value, type) else value


def _json(document: dict[str, Any]) -> Iterator[str]:
    yield json.dumps(document, indent=2, ensure_ascii=False)


def _yaml(document: dict[str, Any]) -> Iterator[str]:
    def lines(table: dict[str, Any], indent: str) -> Iterator[str]:
        for key, value in table.items():
            if isinstance(value, dict) and value:
                yield f"{indent}{_key(key)}:"
                yield from lines(value, f"{indent}  ")
            else:
                yield f"{indent}{_key(key)}: {_inline(value)}"

    yield _HEADER
    yield from lines(document, "")


def _toml(document: dict[str, Any]) -> Iterator[str]:
    yield _HEADER
    yield from (f"{key} = {_inline(value)}" for key, value in document.items() if key != "jobs")
    for name, job in document["jobs"].items():
        yield f"\n[jobs.{_key(name)}]"
        # TOML has no null, so the payload of a line without a user is written as its JSON text.
        text, content_type = encode_payload(job["payload"])
        as_text = {"payload": text.decode(), "content_type": content_type} if job["payload"]["user"] is None else {}
        yield from (f"{key} = {_inline(value)}" for key, value in (job | as_text).items())


def _key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", key) else _inline(key)


def _inline(value: Any) -> str:
    """Writes a value on one line. A table has TOML's form, unless it is empty. All else is both TOML and YAML."""
    if isinstance(value, dict):
        entries = ", ".join(f"{_key(key)} = {_inline(item)}" for key, item in value.items())
        return f"{{ {entries} }}" if entries else "{}"
    if isinstance(value, list):
        return f"[{', '.join(map(_inline, value))}]"
    if not isinstance(value, str):
        return json.dumps(value)
    if '"' in value and "'" not in value and value.isprintable():
        return f"'{value}'"
    escaped = value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return '"' + "".join(one if one.isprintable() else f"\\U{ord(one):08x}" for one in escaped) + '"'


_FORMATS = {".yaml": _yaml, ".yml": _yaml, ".toml": _toml, ".json": _json}
