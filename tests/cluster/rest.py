"""Calls to the HTTP port of a real node."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from typing import Any

from tests.waiting import DEADLINE_S, until


@contextmanager
def opened(url: str, line: str, body: Any = None, **headers: str) -> Iterator[HTTPResponse]:
    verb, path = line.split()
    with closing(HTTPConnection(url.removeprefix("http://"), timeout=DEADLINE_S)) as connection:
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        connection.request(verb, path, body and json.dumps(body), named)
        with connection.getresponse() as response:
            yield response


def call(url: str, line: str, body: Any = None, **headers: str) -> Any:
    """Sends a request such as "GET /api/jobs", and returns the JSON response. Retries after status 503 or 504."""

    def attempt() -> Any:
        with opened(url, line, body, **headers) as response:
            document = json.load(response)
            assert response.status in (200, 201, 503, 504), document
            return response.status < 500 and document

    return until(attempt, f"{line} succeeds")
