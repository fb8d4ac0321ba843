"""The shop's settings. It uses SQLite, unless SHOP_DATABASE has a JSON object with the keys of another database."""

import gc
import json
import os

import django

# With the default threshold, a process would scan the objects of its many imports again and again.
gc.set_threshold(20_000)

SECRET_KEY = "only for tests"
TIME_ZONE = "UTC"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["raftsched.django", "tests.shop", *(["django_tasks"] if django.VERSION < (6, 0) else [])]
DATABASES = {alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"} for alias in ("default", "archive")}
if database := os.environ.get("SHOP_DATABASE"):
    DATABASES = {"default": json.loads(database)}
if DATABASES["default"]["ENGINE"].endswith("mysql"):
    # Django's own choice, mysqlclient, has no wheels for Linux.
    import pymysql

    pymysql.install_as_MySQLdb()
# Further databases, each as the keys in which it differs from the default one.
for alias, keys in json.loads(os.environ.get("SHOP_MORE_DATABASES", "{}")).items():
    DATABASES[alias] = DATABASES["default"] | keys
_TASKS = "django_tasks" if django.VERSION < (6, 0) else "django.tasks"
TASKS = {
    "default": {"BACKEND": "raftsched.django.backend.RaftschedBackend", "QUEUES": ["default", "mail"]},
    "dummy": {"BACKEND": f"{_TASKS}.backends.dummy.DummyBackend"},
}
RAFTSCHED = json.loads(os.environ.get("SHOP_RAFTSCHED", "{}"))
