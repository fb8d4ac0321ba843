"""Collects the resources that the files of one `apply` declare: jobs, workflows, calendars and limits.

It also maps the cluster's errors about a resource back to the file and line that declare it.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from itertools import islice
from operator import getitem
from pathlib import Path
from typing import Any

from raftsched.cli.apply.documents import Document, Format, read_documents
from raftsched.cli.apply.file_schema import FILE
from raftsched.cli.apply.hosts import JobOnHosts
from raftsched.cli.apply.outline import KeyPath, ParseError, path_of
from raftsched.cli.apply.payload_checks import checked_shell_job
from raftsched.cli.apply.value_types import InvalidValue
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.worker.shell_payload import SHELL_HANDLER
from raftsched.client import Calendar, JobSpec, LimitScope, LimitSpec, WorkflowSpec
from raftsched.model.limits import APPLY_MAX_RESOURCES, BATCH_MAX_BYTES

Resource = JobSpec | WorkflowSpec | Calendar | LimitSpec

# Maps API field names to the keys that files use instead.
_KEYS = {"expression": "cron", "more_expressions": "more_crons", "start_delay": "start", "end_delay": "end"}
# These components of an API field path have no counterpart in a file.
_WRAPPERS = ("job", "name", "schedule", "calendar")
# The limit on the days of all calendars together. They travel in one request of at most 16 MiB, at 12 bytes a day.
_MAX_DAYS = 1_400_000


@dataclass(frozen=True, slots=True)
class _Entry:
    """A resource, and the place that declares it. The job of a host also has that host's position in `hosts`."""

    resource: Resource
    document: Document
    key_path: KeyPath
    host: int | None = None

    @property
    def name_path(self) -> KeyPath:
        """The place that gives the resource its name."""
        return self.key_path if self.host is None else (*self.key_path, "hosts", self.host)


class Manifest:
    """The combined content of all files of one `apply`. The constructor reads them, and raises Failure on any error.

    Without `checks_shell_payloads`, `shell.run` is a handler like any other.
    """

    def __init__(self, files: Sequence[Path], *, checks_shell_payloads: bool = True) -> None:
        self._checks_shell_payloads = checks_shell_payloads
        # Maps "application" and "namespace" to the value, and to the first document that sets it.
        self._top_level: dict[str, tuple[str, Document]] = {}
        # The resources by their kind and name, such as ("jobs", "db1/backup").
        self._entries: dict[KeyPath, _Entry] = {}
        # The document that has each declaration, by its key path, such as ("jobs", "backup").
        self._declared_in: dict[KeyPath, Document] = {}
        self._days = 0
        self._expanded_bytes = 0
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
                    is_split = error.is_nested_name and document.format is Format.TOML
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
        return _with_location(failure, entry.document, entry.name_path if key_path == entry.key_path else key_path)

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
        for key_path, declared in self._declarations(defaultdict(dict, content), document):
            if key_path in self._declared_in:
                raise InvalidValue(key_path, f"is already defined in {self._declared_in[key_path].locate(key_path)}")
            self._declared_in[key_path] = document
            if isinstance(declared, JobOnHosts):
                self._expand(declared, document, key_path)
            else:
                self._add_entry(key_path, _Entry(declared, document, key_path))

    def _expand(self, declared: JobOnHosts, document: Document, key_path: KeyPath) -> None:
        """Adds the job of each host. The limits are checked first, because a small file can declare millions."""
        self._expanded_bytes += declared.least_bytes()
        if len(self._entries) + len(declared.hosts) > APPLY_MAX_RESOURCES:
            problem = f"with a job for each host, there are more than {APPLY_MAX_RESOURCES:,} resources, the limit"
            raise InvalidValue((*key_path, "hosts"), problem)
        if self._expanded_bytes > BATCH_MAX_BYTES:
            problem = (
                f"with a job for each host, there are more than {BATCH_MAX_BYTES >> 20} MiB of settings, the limit"
            )
            raise InvalidValue((*key_path, "hosts"), problem)
        for position, job in enumerate(declared.jobs()):
            self._add_entry(("jobs", job.name or ""), _Entry(job, document, key_path, position))

    def _add_entry(self, identity: KeyPath, entry: _Entry) -> None:
        if (other := self._entries.setdefault(identity, entry)) is not entry:
            where = other.document.locate(other.name_path)
            raise InvalidValue(entry.name_path, f"the job {str(identity[-1])[:300]!r} is already defined in {where}")

    def _checked(self, job: JobSpec, document: Document, key_path: KeyPath) -> JobSpec:
        if job.handler != SHELL_HANDLER or not self._checks_shell_payloads:
            return job
        try:
            return checked_shell_job(job, reduce(getitem, key_path, document.as_written).get("payload"), key_path)
        except InvalidValue as error:
            advice = f"if {SHELL_HANDLER} is your application's own handler, pass --no-payload-check"
            failure = Failure(str(error), exit_code=USAGE, reason="INVALID_FIELD", advice=advice)
            raise _with_location(failure, document, error.key_path) from None

    def _declarations(
        self, content: dict[str, Any], document: Document
    ) -> Iterator[tuple[KeyPath, Resource | JobOnHosts]]:
        for name, job in content["jobs"].items():
            if isinstance(job, JobOnHosts):
                yield ("jobs", name), replace(job, job=self._checked(job.job, document, ("jobs", name)))
            else:
                yield ("jobs", name), self._checked(job, document, ("jobs", name))
        for name, given in content["workflows"].items():
            nodes = [
                replace(node, job=self._checked(node.job, document, ("workflows", name, "nodes", step)))
                for step, node in given["nodes"].items()
            ]
            yield ("workflows", name), WorkflowSpec(name, nodes, adopt_id=given.get("adopt_id", 0))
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
