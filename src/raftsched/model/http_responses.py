"""Interprets another server's HTTP response, for jobs that call a URL and for alert webhooks."""

from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus

from raftsched.model.limits import BACKOFF_MAX_MS

# These bounds are far above those of web servers and proxies, because a rejected response counts as a failure, and the
# request would be sent again although the server has handled it.
HEADER_MAX_BYTES = 4 << 20
HEADERS_MAX = 10_000
# The statuses below 500 that are worth a retry, with or without Retry-After.
RETRYABLE_STATUSES = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_EARLY, HTTPStatus.TOO_MANY_REQUESTS)


def retry_after_ms(headers: Mapping[str, str], now: datetime) -> int:
    """Returns the delay that Retry-After asks for (RFC 9110, 10.2.3); 0 if the header is missing or unreadable.

    The delay is kept between 1 ms and BACKOFF_MAX_MS. A date is measured from the response's Date header, so that the
    delay is right even if the server's clock is wrong. `now` is used if that header is missing or unreadable.
    """
    text = headers.get("Retry-After", "").strip()
    if text.isascii() and text.replace(".", "", 1).isdigit():
        delay_s = float(text)
    elif until := _date(text):
        delay_s = (until - (_date(headers.get("Date", "")) or now)).total_seconds()
    else:
        return 0
    return round(min(max(1, delay_s * 1000), BACKOFF_MAX_MS))


def _date(text: str) -> datetime | None:
    try:
        moment = parsedate_to_datetime(text)
    except (ValueError, OverflowError):
        return None
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
