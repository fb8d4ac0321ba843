"""Applications for the tests of the result backend."""

import contextlib
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from celery import Celery


@contextlib.contextmanager
def application(**settings: Any) -> Iterator[Celery]:
    with Celery(set_as_current=False) as app:
        app.conf.update(settings)
        yield app


@pytest.fixture
def app(node: str) -> Iterator[Celery]:
    url = f"raftsched://{node}?namespace=r{uuid.uuid4().hex[:8]}&send_timeout=60"
    with application(broker_url=url, result_backend=url, accept_content=["json", "pickle"]) as app:
        yield app
