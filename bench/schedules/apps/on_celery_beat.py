"""Registers the schedules with django-celery-beat, and runs beat. The Celery worker imports `app` from here."""

import os
from itertools import islice

import django
from celery import Celery
from django.conf import settings
from django.core.management import call_command

from bench.schedules.records import record_start, registering

_BATCH = 5_000

settings.configure(
    INSTALLED_APPS=["django_celery_beat"],
    TIME_ZONE="UTC",
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": os.environ["BENCH_DATABASE"],
            "NAME": "postgres",
            "USER": "postgres",
            # With Django's default of 0, beat would reconnect for every task that it sends.
            "CONN_MAX_AGE": None,
        }
    },
)
django.setup()

app = Celery(broker=os.environ["BENCH_ADDRESS"])
app.conf.update(task_ignore_result=True, timezone="UTC")
app.task(name="remind")(record_start)


def register() -> None:
    # Django's models can be imported only after its setup.
    from django_celery_beat.models import CrontabSchedule, PeriodicTask, PeriodicTasks

    with registering() as (cron, users):
        minute, hour, *_ = cron.split()
        crontab = CrontabSchedule.objects.create(minute=minute, hour=hour, timezone="UTC")
        tasks = (PeriodicTask(name=f"{user}/daily", task="remind", args=f"[{user}]", crontab=crontab) for user in users)
        while batch := list(islice(tasks, _BATCH)):
            PeriodicTask.objects.bulk_create(batch)
        PeriodicTasks.update_changed()


if __name__ == "__main__":
    call_command("migrate", verbosity=0)
    register()
    app.Beat(scheduler="django_celery_beat.schedulers:DatabaseScheduler", loglevel="WARNING").run()
