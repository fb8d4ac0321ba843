"""Drops inherited settings that do not apply to a job, so that one YAML block of defaults can serve every kind of job.

A setting is inherited if the YAML merge key `<<` brought it in. For example, a one-off job ignores an inherited
`calendars`. A setting that is written in the job itself is kept, so that the cluster rejects it if it does not apply.
"""

from collections.abc import Collection
from typing import Any

from raftsched.cli.apply.outline import KeyPath, path_of
from raftsched.cli.parsing.input_warnings import warn
from raftsched.model.job_settings import SETTINGS, JobKind

SCHEDULES = ("cron", "every", "run_at", "delay", "depends_on")
_CRON_ONLY = ("more_crons", "exclude", "calendars", "gap", "fold")
_RECURRING_ONLY = ("start", "end")
_NOT_FOR = {kind: [setting.name for setting in SETTINGS if kind in setting.not_for] for kind in JobKind}
# These settings restrict when a job runs. Dropping one deserves a warning, since the job may then run unexpectedly.
_RESTRICTING = ("exclude", "calendars", "start", "end")


def has_expression(job: dict[str, Any]) -> bool:
    """Whether the job has a cron expression, other than one for an interval such as "@every 5m"."""
    return "cron" in job and not job["cron"][0].lstrip().lower().startswith(("@every", "rate"))


def applicable(given: dict[str, Any], inherited: Collection[str], key_path: KeyPath) -> dict[str, Any]:
    """Returns the settings in `given`, minus the `inherited` ones that the job's kind of schedule cannot have.

    A schedule that is written in the job itself replaces an inherited schedule. `key_path` is the job's place in the
    file, for warnings.
    """
    if any(given.get(key, []) != [] and key not in inherited for key in SCHEDULES):
        given = {key: value for key, value in given.items() if key not in SCHEDULES or key not in inherited}
    if given.get("depends_on"):
        inapplicable = [*_CRON_ONLY, *_RECURRING_ONLY, *_NOT_FOR[JobKind.DEPENDENT]]
    elif has_expression(given):
        inapplicable = ["rule"]
    elif "every" in given:
        inapplicable = ["rule", *_CRON_ONLY]
    else:
        inapplicable = ["rule", *_CRON_ONLY, *_RECURRING_ONLY, *(() if "cron" in given else _NOT_FOR[JobKind.ONE_OFF])]
    dropped = [key for key in inapplicable if key in inherited]
    # A dependent step needs no warning. It runs only after the workflow's root steps, and they keep the restricting
    # settings that they inherit.
    if not given.get("depends_on") and (missed := [key for key in dropped if key in _RESTRICTING and given[key]]):
        warn(f"{path_of(key_path)}: ignores the inherited {' and '.join(missed)}, which its schedule cannot have")
    return {key: value for key, value in given.items() if key not in dropped}
