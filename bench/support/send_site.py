"""A Django project in one module, for bench.send. It runs with any release that has `raftsched.django`.

gunicorn serves `application`. As a program, it prints what the import and the first send add to the process. It then
reads a number of sends from each line of its input, makes them, and prints their mean CPU time in microseconds.
"""

import json
import os
import sys
import time
from pathlib import Path

import django.db.models  # noqa: F401
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path


def usage() -> dict[str, float]:
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    rss_mb, own_mb = (int(status[name].split()[0]) * 1_024 / 1e6 for name in ("VmRSS", "RssAnon"))
    return {"rss_mb": rss_mb, "own_mb": own_mb, "threads": int(status["Threads"]), "cpu_ms": time.process_time() * 1e3}


def added(before: dict[str, float], after: dict[str, float]) -> dict[str, float]:
    return {name: after[name] - before[name] for name in before}


WITH_DJANGO = usage()

settings.configure(
    SECRET_KEY=os.urandom(16).hex(),
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["raftsched.django"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
application = get_wsgi_application()

from raftsched.django import app  # noqa: E402


@app.task(name="welcome")
def welcome(user_id: int, email: str) -> None: ...


def front_page(_request: HttpRequest) -> HttpResponse:
    return HttpResponse("Hello")


def sign_up(_request: HttpRequest) -> HttpResponse:
    return HttpResponse(str(welcome.send(1, "ada@example.org").job_id))


urlpatterns = [path("", front_page), path("sign-up", sign_up)]


def main() -> None:
    imported = usage()
    welcome.send(0, "ada@example.org")
    print(json.dumps({"import": added(WITH_DJANGO, imported), "first_send": added(imported, usage())}), flush=True)
    for sends in map(int, sys.stdin):
        began_s = time.process_time()
        for user_id in range(sends):
            welcome.send(user_id, "ada@example.org")
        print((time.process_time() - began_s) / sends * 1e6, flush=True)


if __name__ == "__main__":
    main()
