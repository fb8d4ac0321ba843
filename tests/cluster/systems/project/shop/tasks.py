"""The tasks of the Django project."""

import mail

from raftsched.django import app


@app.task
def press(key: str) -> str:
    return mail.press(key)


@app.task(cron="0 3 1 1 *")
def yearly() -> None:
    pass
