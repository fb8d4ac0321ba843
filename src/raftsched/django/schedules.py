"""What a Django project's schedules need: a default name for the application, and a check of their time zones."""

from typing import Any

from django.conf import settings as project
from django.core import checks

from raftsched.client.messages.convert_schedules import lacks_time_zone
from raftsched.django.application import app
from raftsched.django.settings import NAME, settings

_UTC_NAMES = (None, "UTC", "Etc/UTC")


def derived_application() -> str:
    """Returns the top-level package of the settings module, such as "mysite"."""
    # There is no module after `settings.configure`, or within `override_settings`.
    module: str = getattr(project, "SETTINGS_MODULE", None) or "django"
    return module.partition(".")[0]


def check_time_zones(**_: Any) -> list[checks.CheckMessage]:
    """Warns of each cron schedule whose time zone defaults to UTC, although the project has another one."""
    if settings().time_zone or project.TIME_ZONE in _UTC_NAMES:
        return []
    hint = f"Set {NAME}['TIME_ZONE'] to {project.TIME_ZONE!r} or to 'UTC', or give the task a time_zone."
    return [
        checks.Warning(f"The cron of {name} counts in UTC, not in TIME_ZONE.", hint=hint, id="raftsched.W001")
        for name, task in app.tasks.items()
        if task.schedule and lacks_time_zone(task.schedule)
    ]
