"""Expands a job that is declared with `hosts` into one ordinary job for each host, and checks those hosts."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from raftsched.cli.apply.outline import KeyPath
from raftsched.cli.apply.value_types import TEXT, InvalidValue, ValueType, list_of
from raftsched.cli.hosts.labels import DECLARED_AS_LABEL, HOST_LABEL
from raftsched.client import JobSpec, RaftschedError, SyncClient
from raftsched.client.messages.convert import job_message
from raftsched.inputs.validate import check_queue
from raftsched.model import errors


@dataclass(frozen=True, slots=True)
class JobOnHosts:
    """A declaration with `hosts`. `job` has its name and the settings that all hosts share."""

    job: JobSpec
    hosts: tuple[str, ...]

    def jobs(self) -> Iterator[JobSpec]:
        """Yields the job of each host, in the order of `hosts`."""
        for host in self.hosts:
            labels = {**self.job.labels, HOST_LABEL: host, DECLARED_AS_LABEL: self.job.name or ""}
            yield replace(self.job, name=f"{host}/{self.job.name}", queue=host, labels=labels)

    def least_bytes(self) -> int:
        """Returns a lower bound of the jobs' size in a request, without building them."""
        # An invalid job counts as empty. The SDK refuses its first copy, and that error is located like any other.
        with suppress(RaftschedError):
            return job_message(self.job, "").ByteSize() * len(self.hosts)
        return 0


def check_settings(given: dict[str, Any], key_path: KeyPath) -> None:
    """Raises InvalidValue if a declaration with `hosts` has a setting that the expansion would overwrite."""
    if "queue" in given:
        raise InvalidValue((*key_path, "queue"), "cannot be combined with hosts: each job runs on its host's queue")
    for label in (HOST_LABEL, DECLARED_AS_LABEL):
        if label in given.get("labels", ()):
            raise InvalidValue((*key_path, "labels", label), "is set by hosts; remove it, or choose another key")


def host_problems(client: SyncClient, jobs: Iterable[JobSpec]) -> list[str]:
    """Returns a sentence for each host that cannot run its jobs with `hosts`, or nothing if the node does not tell."""
    by_handler = defaultdict[str, set[str]](set)
    for job in jobs:
        if DECLARED_AS_LABEL in job.labels and HOST_LABEL in job.labels:
            by_handler[job.handler].add(job.queue)
    problems: list[str] = []
    with suppress(RaftschedError):
        for handler, names in by_handler.items():
            problems += (host.problem for host in client.hosts(sorted(names), handler=handler) if host.problem)
    return problems


def _host(name: str) -> str:
    try:
        check_queue(name)
    except errors.InvalidField as error:
        raise ValueError(f"{name[:70]!r} cannot be the name of a host's queue: {error.message}") from None
    return name


_NAMES = list_of(TEXT.then(_host))


def _hosts(value: Any, key_path: KeyPath) -> tuple[str, ...]:
    hosts: tuple[str, ...] = _NAMES.convert(value, key_path)
    if not hosts:
        raise ValueError("needs at least one host; to run the job nowhere, remove it")
    seen = set()
    for position, host in enumerate(hosts):
        if host in seen:
            raise InvalidValue((*key_path, position), f"{host} is already in the list; remove one")
        seen.add(host)
    return hosts


HOSTS = ValueType({**_NAMES.schema, "minItems": 1, "uniqueItems": True}, _hosts).with_description(
    "Runs the job on each of these hosts, as the job HOST/NAME on the queue HOST."
)
