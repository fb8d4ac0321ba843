"""The App subclass of `raftsched worker --http`.

It validates the URL and headers, and registers the HTTP handler.
"""

import re
from collections.abc import Sequence

from yarl import URL

from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.worker.http_handler import HttpHandler
from raftsched.client import App

# Matches a header's name and value, as defined in RFC 9110, section 5.
_HEADER = re.compile(r"([\w!#$%&'*+.^`|~-]+):[ \t]*([\t -~]*)", re.ASCII)


class HttpWorker(App):
    """A worker that posts the executions of `handlers` to `url`, or of all handlers if `handlers` is empty.

    The constructor raises Failure for invalid options.
    """

    def __init__(
        self, addresses: Sequence[str], url: str, *, handlers: Sequence[str], headers: Sequence[str], timeout_s: float
    ) -> None:
        super().__init__(addresses)
        parsed, fields = _checked_url(url), _read_headers(headers)
        if (parsed.user or parsed.password) and "Authorization" in fields:
            raise Failure("--http: give either a password in the URL or an Authorization header", exit_code=USAGE)
        if timeout_s <= 0:
            raise Failure("--http-timeout: must be longer than 0, such as 30s", exit_code=USAGE)
        self._post = HttpHandler(str(parsed), headers=fields, timeout_s=timeout_s)
        for name in dict.fromkeys(handlers):
            self.handler(name)(self._post)
        if not handlers:
            self.fallback(self._post)

    async def serve(self, *, signals: bool = False) -> None:
        async with self._post.connected():
            await super().serve(signals=signals)


def _checked_url(text: str) -> URL:
    advice = "give an http or https URL, such as http://localhost:8000/jobs"
    try:
        url = URL(text.strip())
    except ValueError:
        # The parser's own message is dropped, because it may quote a password.
        raise Failure(f"--http: {advice}", exit_code=USAGE) from None
    if url.scheme not in ("http", "https") or not url.host:
        raise Failure(f"--http: {advice}", exit_code=USAGE)
    return url


def _read_headers(values: Sequence[str]) -> dict[str, str]:
    fields = {}
    lines = [line.strip() for value in values for line in value.splitlines() if line.strip()]
    for number, line in enumerate(lines, 1):
        if (match := _HEADER.fullmatch(line)) is None:
            # The message gives only the header's number, because its text may be a secret.
            raise Failure(f"--http-header: header {number} is not 'Name: value' in ASCII", exit_code=USAGE)
        fields[match[1].title()] = match[2]
    return fields
