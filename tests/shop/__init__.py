"""A small shop that uses raftsched: a Django project, and the same for SQLAlchemy in `alchemy.py`.

Django can be set up only once in a process, so tests run the project in subprocesses.
"""

import sys

MANAGE = (sys.executable, "-W", "error", "-m", "django")
SETTINGS = {"DJANGO_SETTINGS_MODULE": "tests.shop.settings"}
