"""Reads and validates the Django setting RAFTSCHED."""

import functools
from collections.abc import Mapping
from datetime import timedelta
from typing import Annotated, Any, Literal
from zoneinfo import ZoneInfo

import pydantic
from django.conf import settings as project
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.db import DEFAULT_DB_ALIAS
from django.dispatch import receiver

from raftsched.client.errors import InvalidField
from raftsched.client.worker.recycling import memory_limit_bytes

NAME = "RAFTSCHED"


class Settings(pydantic.BaseModel, frozen=True, extra="forbid", alias_generator=str.upper):
    """The keys of the setting, in lower case. docs/django.md#settings explains them."""

    nodes: tuple[str, ...] | None = None
    namespace: str = "default"
    # The owner of the project's schedules is this name with a prefix, for which the length limit leaves room.
    application: Annotated[str, pydantic.Field(pattern=r"^[a-z0-9._-]{1,57}$")] | None = None
    time_zone: ZoneInfo | None = None
    queues: tuple[str, ...] = ()
    # The default is low because each running attempt may use a database connection, and PostgreSQL allows only 100
    # connections by default.
    concurrency: pydantic.PositiveInt = 10
    max_jobs_per_process: pydantic.PositiveInt | None = None
    max_memory: int | str | None = None
    stuck_after: Annotated[timedelta, pydantic.Field(gt=timedelta(0))] | None = None
    modules: tuple[str, ...] = ("tasks",)
    send_timeout: Annotated[timedelta, pydantic.Field(gt=timedelta(0))] | None = None
    outbox: bool = False
    outbox_database: str = DEFAULT_DB_ALIAS
    relay: dict[Literal["poll", "claim", "memory"], timedelta] = {}


@functools.cache
def settings() -> Settings:
    """Returns the validated setting. Raises ImproperlyConfigured."""
    try:
        found = Settings.model_validate(_without_defaults(getattr(project, NAME, {})))
    except pydantic.ValidationError as error:
        first = error.errors()[0]
        keys = ", ".join(map(str.upper, Settings.model_fields))
        problem = f"is not a known key; the keys are {keys}" if first["type"] == "extra_forbidden" else first["msg"]
        raise ImproperlyConfigured(f"{NAME}{''.join(f'[{key!r}]' for key in first['loc'])}: {problem}") from None
    try:
        memory_limit_bytes(found.max_memory)
    except InvalidField as error:
        raise ImproperlyConfigured(f"{NAME}['MAX_MEMORY']: {error.message}") from None
    if found.outbox and found.outbox_database not in project.DATABASES:
        raise ImproperlyConfigured(f"{NAME}['OUTBOX_DATABASE']: DATABASES has no {found.outbox_database!r}")
    return found


def _without_defaults(given: object) -> object:
    """Drops the key DEFAULTS if it asks for what every project gets, and refuses it otherwise."""
    if not isinstance(given, Mapping):
        return given
    if given.get("DEFAULTS", "App") != "App":
        raise ImproperlyConfigured(
            f"{NAME}['DEFAULTS']: remove this key. Every task has long retries, unless it says"
            " retry=RetryPolicy(max_attempts=3)"
        )
    return {key: value for key, value in given.items() if key != "DEFAULTS"}


def setting_without(queue: str) -> str:
    """Returns the name of the key QUEUES if it keeps `raftsched_worker` from serving the queue, and otherwise ""."""
    return f"{NAME}['QUEUES']" if settings().queues and queue not in settings().queues else ""


@receiver(setting_changed)
def _forget(setting: str, **_: Any) -> None:
    if setting == NAME:
        settings.cache_clear()
