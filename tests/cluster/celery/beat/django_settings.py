"""A Django project that has only django-celery-beat, with its database in the application's directory."""

import os

from tests.cluster.celery.tasks import DIRECTORY_VARIABLE

SECRET_KEY = "for tests"
TIME_ZONE = "UTC"
INSTALLED_APPS = ["django_celery_beat"]
# Creating the tables directly is much faster.
MIGRATION_MODULES = {"django_celery_beat": None}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{os.environ[DIRECTORY_VARIABLE]}/db.sqlite"}}
