"""Collects the resources that the files of one `apply` declare: jobs, workflows, calendars and limits.

It also maps the cluster's errors about a resource back to the file and line that declare it.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

from raftsched.cli.apply.documents import TOML, Document, read_documents
from raftsched.cli.apply.file_schema import FILE
from raftsched.cli.apply.outline import KeyPath, ParseError, path_of
from raftsched.cli.apply.value_types import InvalidValue
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.client import Calendar, JobSpec, LimitScope, LimitSpec, WorkflowSpec

Resource = JobSpec | WorkflowSpec | Calendar | LimitSpec

# Maps API field names to the keys that files use instead.
_KEYS = {"expression": "cron", "more_expressions": "more_crons", "start_delay": "start", "end_delay": "end"}
# These components of an API field path have no counterpart in a file.
_WRAPPERS = ("job", "name", "schedule", "calendar")
# The limit on the days of all calendars together. They travel in one request of at most 16 MiB, at 12 bytes a day.
_MAX_DAYS = 1_400_000


@dataclass(frozen=True, slots=True)
class _Entry:
    resource: Resource
    document: Document
    key_path: KeyPath


class Manifest:
    """The combined content of all files of one `apply`. The constructor reads them, and raises Failure on any error."""

    def __init__(self, files: Sequence[Path]) -> None:
        # Maps "application" and "namespace" to the value, and to the first document that sets it.
        self._top_level: dict[str, tuple[str, Document]] = {}
        self._entries: dict[KeyPath, _Entry] = {}
        self._days = 0
        for file in dict.fromkeys(files):
            try:
                documents = read_documents(file)
            except ParseError as error:
                where = f"{file}:{error.line}" if error.line else file
                raise Failure(f"{where}: {error}", exit_code=USAGE, reason="INVALID_FIELD") from None
            for document in documents:
                try:
                    self._add(document)
                except InvalidValue as error:
                    is_split = error.is_nested_name and document.format is TOML
                    message = "unknown key; a name with a dot needs quotes in TOML" if is_split else str(error)
                    failure = Failure(message, exit_code=USAGE, reason="INVALID_FIELD")
                    raise _with_location(failure, document, error.key_path) from None

    @property
    def resources(self) -> list[Resource]:
        return [entry.resource for entry in self._entries.values()]

    def top_level(self, key: str) -> str:
        """Returns the files' top-level "application" or "namespace", or "" if no file sets it."""
        return self._top_level[key][0] if key in self._top_level else ""

    def locate_failure(self, failure: Failure) -> Failure:
        """Returns the failure with its API field, such as "jobs[3].cron.expression", turned into file, line and key."""
        if failure.field in self._top_level:
            return _with_location(failure, self._top_level[failure.field][1], (failure.field,))
        found = re.fullmatch(r"(\w+)\[(\d+)\](?:\.nodes\[(\d+)\])?(.*)", failure.field, re.DOTALL)
        if found is None:
            return failure
        entry = [entry for entry in self._entries.values() if entry.key_path[0] == found[1]][int(found[2])]
        key_path = entry.key_path
        if found[3] and isinstance(entry.resource, WorkflowSpec):
            key_path += ("nodes", entry.resource.nodes[int(found[3])].name)
        for part in re.findall(r"[^.[\]]+", re.sub(r"\.(cron|interval)\.", ".", found[4])):
            if part not in _WRAPPERS:
                key_path += (int(part) if part.isdecimal() else _KEYS.get(part, part),)
        return _with_location(failure, entry.document, key_path)

    def _add(self, document: Document) -> None:
        content = FILE.read(document.content, ())
        for key in ("application", "namespace"):
            if key in content:
                first, source = self._top_level.setdefault(key, (content[key], document))
                if not content[key]:
                    raise InvalidValue((key,), "is empty; give it a value, or remove the key")
                if first != content[key]:
                    raise InvalidValue(
                        (key,), f"differs from {first!r} in {source.locate((key,))}; apply the two separately"
                    )
        for key_path, resource in self._resources(defaultdict(dict, content)):
            if key_path in self._entries:
                raise InvalidValue(
                    key_path, f"is already defined in {self._entries[key_path].document.locate(key_path)}"
                )
            self._entries[key_path] = _Entry(resource, document, key_path)

    def _resources(self, content: dict[str, Any]) -> Iterator[tuple[KeyPath, Resource]]:
        for name, job in content["jobs"].items():
            yield ("jobs", name), job
        for name, given in content["workflows"].items():
            yield ("workflows", name), WorkflowSpec(name, [*given["nodes"].values()], adopt_id=given.get("adopt_id", 0))
        for name, given in content["calendars"].items():
            days = tuple(islice(given.get("dates", ()), _MAX_DAYS + 1 - self._days))
            self._days += len(days)
            if self._days > _MAX_DAYS:
                raise InvalidValue(
                    ("calendars", name), f"the calendars have more than {_MAX_DAYS:,} days in all, the limit"
                )
            yield ("calendars", name), Calendar(name, days, given.get("windows", ()))
        for scope, limits in content["limits"].items():
            for name, given in limits.items():
                yield ("limits", scope, name), LimitSpec(LimitScope(scope.upper()), name, **given)


def _with_location(failure: Failure, document: Document, key_path: KeyPath) -> Failure:
    path = path_of(key_path)
    message = ": ".join(
        filter(None, (document.locate(key_path), path, failure.message.removeprefix(f"{failure.field}: ")))
    )
    return Failure(message, exit_code=failure.exit_code, reason=failure.reason, field=path, advice=failure.advice)
