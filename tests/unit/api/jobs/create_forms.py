"""The ways in which a caller can specify when a job runs."""

from datetime import timedelta

from raftsched.client import JobSpec

HOUR = timedelta(hours=1)
FORMS = [
    JobSpec("h"),
    JobSpec("h", delay=HOUR, payload={"a": 1}),
    JobSpec("h", delay=60.0015),
    JobSpec("h", every=HOUR),
    JobSpec("h", every=HOUR, start=timedelta()),
    JobSpec("h", every=HOUR, start=HOUR / 2, end=9 * HOUR),
    JobSpec("h", cron="H H * * *"),
    JobSpec("h", cron="@every 90s"),
    JobSpec("h", cron="H * * * *", start=timedelta(), end=9 * HOUR),
]
