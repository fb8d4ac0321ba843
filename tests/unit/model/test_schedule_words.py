"""The English descriptions of schedules."""

import pytest

from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule_words import cron_words

WORDS = {
    "* * * * *": "every minute",
    "@hourly": "every hour",
    "@yearly": "at 00:00 on the 1st of January",
    "0 9,17 * * sat,sun": "at 09:00 and 17:00 on Saturday and Sunday",
    "15 */2 * * *": "every 2 hours at minute 15",
    "*/25 * * * *": "every hour at minutes 0, 25 and 50",
    "*/15 9-17 * * 1-5": "every 15 minutes from 09:00 to 17:45 on Monday to Friday",
    "30 6,9-17 * * *": "at 06:30 and every hour from 09:30 to 17:30",
    "*/10 * * * * *": "every 10 seconds",
    "5 0-9 * * * *": "every minute at second 5 during minutes 0 to 9 of the hour",
    "5 0 0 * 6-8 *": "at 00:00:05 every day in June to August",
    "0 0 13 * 5": "at 00:00 on the 13th of the month and also on Friday",
    "0 0 */20 * 1,5": "at 00:00 on the 1st and 21st of the month if it falls on Monday or Friday",
    "0 0 1-31 * 5": "at 00:00 every day",
    "0 0 15W,L * *": "at 00:00 on the weekday nearest the 15th and the last day of the month",
    "0 0 * * 1#2,5L": "at 00:00 on the 2nd Monday of the month and the last Friday of the month",
}


@pytest.mark.parametrize("expression", WORDS)
def test_an_expression_is_put_in_words(expression: str) -> None:
    assert cron_words(CronSchedule((expression,))) == f"{WORDS[expression]} (UTC)"


def test_the_words_cover_the_whole_schedule() -> None:
    schedule = CronSchedule(("@daily", "0 17 * * 5"), "Asia/Tokyo", ("* * * 8 *",), end_ms=1_800_000_000_000)
    assert cron_words(schedule) == (
        "at 00:00 every day, and at 17:00 on Friday (Asia/Tokyo), except in August, until Fri 2027-01-15 17:00 JST"
    )
