"""A Django project with the outbox, whose tasks are those of shop/tasks.py."""

import os
import sys

SECRET_KEY = "test"
INSTALLED_APPS = ["raftsched.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
RAFTSCHED = {"OUTBOX": True, "TIME_ZONE": "Europe/Berlin", "APPLICATION": "shop"}

if __name__ == "__main__":
    from django.core.management import execute_from_command_line

    os.environ["DJANGO_SETTINGS_MODULE"] = "manage"
    execute_from_command_line(sys.argv)
