"""Registers the schedules with APScheduler, and runs them in this process: its job stores cannot be shared."""

import os
import signal

from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.cron import CronTrigger

from bench.schedules.records import record_start, registering

if __name__ == "__main__":
    scheduler = BackgroundScheduler(
        jobstores={"default": SQLAlchemyJobStore(os.environ["BENCH_DATABASE"])},
        # By default, a job that is more than a second late is dropped.
        job_defaults={"misfire_grace_time": None},
        timezone="UTC",
    )
    # Unless the scheduler is paused, each new job makes it query the store. Threads would not help: a lock guards it.
    scheduler.start(paused=True)
    with registering() as (cron, users):
        trigger = CronTrigger.from_crontab(cron, "UTC")
        for user in users:
            scheduler.add_job(record_start, trigger, args=[user], id=f"{user}/daily")
    scheduler.resume()
    signal.pause()
