"""Drops inherited settings that do not apply to a job, so that one YAML block of defaults can serve every kind of job.

A setting is inherited if the YAML merge key `<<` brought it in. For example, a one-off job ignores an inherited
`calendars`. A setting that is written in the job itself is kept, so that the cluster rejects it if it does not apply.
"""

from collections.abc import Collection
from typing import Any

from raftsched.cli.apply.outline import Place, path_of
from raftsched.cli.parsing.input_warnings import warn
from raftsched.model.job_settings import SETTINGS, JobKind

SCHEDULES = ("cron", "every", "run_at", "delay", "depends_on")
_OF_CRON = ("more_crons", "exclude", "calendars", "gap", "fold")
_OF_SERIES = ("start", "end")
_NOT_FOR = {kind: [setting.name for setting in SETTINGS if kind in setting.not_for] for kind in JobKind}
# These settings restrict when a job runs. Dropping one deserves a warning, since the job may then run unexpectedly.
_HOLDING_BACK = ("exclude", "calendars", "start", "end")


def has_expression(job: dict[str, Any]) -> bool:
    """Whether the job has a cron expression, other than one for an interval such as "@every 5m"."""
    return "cron" in job and not job["cron"][0].lstrip().lower().startswith(("@every", "rate"))


def applicable(given: dict[str, Any], inherited: Collection[str], place: Place) -> dict[str, Any]:
    """Returns the settings in `given`, minus the `inherited` ones that the job's kind of schedule cannot have.

    A schedule that is written in the job itself replaces an inherited schedule.
    """
    if any(given.get(key, []) != [] and key not in inherited for key in SCHEDULES):
        given = {key: value for key, value in given.items() if key not in SCHEDULES or key not in inherited}
    if given.get("depends_on"):
        unfit = [*_OF_CRON, *_OF_SERIES, *_NOT_FOR[JobKind.DEPENDENT]]
    elif has_expression(given):
        unfit = ["rule"]
    elif "every" in given:
        unfit = ["rule", *_OF_CRON]
    else:
        unfit = ["rule", *_OF_CRON, *_OF_SERIES, *(() if "cron" in given else _NOT_FOR[JobKind.ONE_OFF])]
    left_out = [key for key in unfit if key in inherited]
    # A dependent step needs no warning: it runs on the schedule of the workflow's root steps, which keep these
    # settings.
    if not given.get("depends_on") and (missed := [key for key in left_out if key in _HOLDING_BACK and given[key]]):
        warn(f"{path_of(place)}: ignores the inherited {' and '.join(missed)}, which its schedule cannot have")
    return {key: value for key, value in given.items() if key not in left_out}
