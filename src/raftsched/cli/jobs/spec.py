"""Converts the options of `job create` and `job update` into a JobSpec."""

import functools
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import click

from raftsched.cli.jobs.settings import GROUPS, given_settings
from raftsched.cli.schedules.options import schedule_fields, time_or_delay
from raftsched.client import DependencyRule, JobSpec
from raftsched.client.messages.payloads import MAX_PAYLOAD_BYTES

# The options of `job create` for a job key. JobSpec has fields of the same names.
KEY_OPTIONS = ("key", "if_waiting", "if_running", "max_delay")

_Command = Callable[..., None]


def checked_first(check: Callable[[dict[str, Any]], object]) -> Callable[[_Command], _Command]:
    """Returns a decorator that calls `check` with a command's options before the command runs.

    Place it above the decorator `connects`, which may contact a node, so that contradictory options are rejected first.
    """

    def decorate(command: _Command) -> _Command:
        @functools.wraps(command)
        def checked(**options: Any) -> None:
            check(options)
            command(**options)

        return checked

    return decorate


def job_spec(handler: str, payload: bytes, options: dict[str, Any]) -> JobSpec:
    """Returns the job that the options of `job create` describe. Raises UsageError and BadParameter."""
    tz: ZoneInfo | None = options["tz"]
    given = [name for name in ("run_at", "cron", "every", "depends_on") if options.get(name) not in (None, ())]
    if options.get("rule") and not given:
        raise click.UsageError("--rule goes with --depends-on")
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
        **_key_fields(options),
        **given_settings(options),
        **{group: kind(**parts) for group, kind in GROUPS.items() if (parts := given_settings(options, group))},
    )


def _key_fields(options: dict[str, Any]) -> dict[str, Any]:
    given = {name: options[name] for name in KEY_OPTIONS if options.get(name) is not None}
    if given and "key" not in given:
        raise click.UsageError("--if-waiting, --if-running and --max-delay go with --key")
    if "max_delay" in given:
        given["max_delay"] = timedelta(milliseconds=given["max_delay"])
    return given


def read_payload(text: str | None, file: Path | None) -> bytes:
    """Returns the bytes of --payload or --payload-file. Raises UsageError for both, BadParameter for a bad file."""
    if text is not None and file is not None:
        raise click.UsageError("--payload and --payload-file exclude each other")
    if file is None:
        # Python decodes non-UTF-8 arguments to surrogates. This restores the original bytes.
        return (text or "").encode(errors="surrogateescape")
    try:
        with click.open_file(file, "rb") as opened:
            # One byte more makes the SDK refuse an oversized payload with its usual error.
            payload: bytes = opened.read(MAX_PAYLOAD_BYTES + 1)
    except OSError as error:
        raise click.BadParameter(f"{file}: {error.strerror}", param_hint="'--payload-file'") from error
    return payload
