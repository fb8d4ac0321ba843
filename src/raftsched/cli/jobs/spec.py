"""Turns the options of `job create` and `job update` into a JobSpec."""

import sys
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.schedules.options import (
    schedule_fields,
    time_or_delay,
)
from raftsched.client import (
    Backoff,
    DependencyRule,
    JobSpec,
    Retention,
    RetryPolicy,
)
from raftsched.client.messages.plain_settings import DURATIONS, ENUMS, SCALARS

# One byte more than the API's limit is read from a file, so that the cluster refuses the payload by its own rule.
_MAX_PAYLOAD_BYTES = 256 * 1024


def job_spec(handler: str, payload: bytes, options: dict[str, Any]) -> JobSpec:
    """Returns the job that the options of `job create` describe. Raises UsageError and BadParameter."""
    tz: ZoneInfo | None = options["tz"]
    given = [name for name in ("run_at", "cron", "every", "depends_on") if options.get(name) not in (None, ())]
    if len(given) > 1:
        flags = " and ".join(f"--{name.replace('_', '-')}" for name in given)
        raise click.UsageError(f"{flags} exclude each other: a job has one schedule")
    when = time_or_delay(options["run_at"] or "now", tz, "--run-at") if "run_at" in given else None
    return JobSpec(
        handler,
        run_at=when if isinstance(when, datetime) else None,
        delay=when if isinstance(when, timedelta) else None,
        **schedule_fields(options),
        depends_on=options.get("depends_on", ()),
        rule=DependencyRule((options.get("rule") or "unspecified").upper()),
        payload=payload,
        content_type=options["content_type"],
        namespace=options.get("namespace", ""),
        name=options["name"] or None,
        labels=dict(options["labels"]),
        retry=_retry(options),
        retention=_retention(options),
        **_plain_settings(options),
    )


def _plain_settings(options: dict[str, Any]) -> dict[str, Any]:
    """The fields of JobSpec that an option of the same name gives."""
    return {
        **{name: options[name] for name in SCALARS if options[name]},
        **{name: _delta(options[name]) for name in DURATIONS},
        **{name: enum(options[name].upper()) for name, enum in ENUMS.items() if options[name]},
    }


def _retention(options: dict[str, Any]) -> Retention | None:
    chosen = chosen_retention(options)
    return Retention(**chosen) if chosen else None


def chosen_retention(options: dict[str, Any]) -> dict[str, Any]:
    """The fields of Retention that the options of `job create` say something about."""
    given = {"max_age": _delta(options["keep_for"]), "max_executions": options["keep_last"]}
    return {name: value for name, value in given.items() if value is not None}


def _retry(options: dict[str, Any]) -> RetryPolicy | None:
    chosen = chosen_retry(options)
    return RetryPolicy(**chosen) if chosen else None


def chosen_retry(options: dict[str, Any]) -> dict[str, Any]:
    """The fields of RetryPolicy that the options of `job create` say something about."""
    given = {
        "max_attempts": options["max_attempts"],
        "initial_backoff": _delta(options["initial_backoff"]),
        "max_backoff": _delta(options["max_backoff"]),
        "multiplier": options["backoff_multiplier"],
        "jitter": options["backoff_jitter"],
        "backoff": Backoff(options["backoff"].upper()) if options["backoff"] else None,
        "max_elapsed": _delta(options["max_elapsed"]),
        "non_retryable_errors": options["no_retry_on"] or None,
    }
    return {name: value for name, value in given.items() if value is not None}


def _delta(milliseconds: int | None) -> timedelta | None:
    return None if milliseconds is None else timedelta(milliseconds=milliseconds)


def read_payload(text: str | None, file: Path | None) -> bytes:
    """Returns the bytes of --payload or --payload-file. Raises UsageError for both, BadParameter for a bad file."""
    if text is not None and file is not None:
        raise click.UsageError("--payload and --payload-file exclude each other")
    if file is None:
        # Arguments that are not UTF-8 come with surrogates, and leave as the bytes they were.
        return (text or "").encode(errors="surrogateescape")
    try:
        if str(file) == "-":
            return sys.stdin.buffer.read(_MAX_PAYLOAD_BYTES + 1)
        with file.open("rb") as opened:
            return opened.read(_MAX_PAYLOAD_BYTES + 1)
    except OSError as error:
        raise click.BadParameter(f"{file}: {error.strerror}", param_hint="'--payload-file'") from error
