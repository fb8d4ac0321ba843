"""What a Django project's schedules need: a default name for the application, and a time zone that was chosen."""

from django.conf import settings as project

from raftsched.django.settings import NAME, settings

_UTC_NAMES = (None, "UTC", "Etc/UTC", "GMT", "Etc/GMT")


def derived_application() -> str:
    """Returns the top-level package of the settings module, such as "mysite"."""
    # There is no module after `settings.configure`, or within `override_settings`.
    module: str = getattr(project, "SETTINGS_MODULE", None) or "django"
    return module.partition(".")[0]


def time_zone_advice() -> str:
    """Returns the advice for a cron schedule without a time zone, or "" if it is clear which zone that has."""
    if settings().time_zone or project.TIME_ZONE in _UTC_NAMES:
        return ""
    return f"give it a time_zone, or set {NAME}['TIME_ZONE'] to {project.TIME_ZONE!r} or to 'UTC'"
