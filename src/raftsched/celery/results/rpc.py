"""Celery's entry point for `rpc://`. An application with any other broker gets the backend that it always had."""

from typing import Any

from celery import Celery
from celery.app.backends import BACKEND_ALIASES
from celery.utils.imports import symbol_by_name


def new_backend(app: Celery, url: str | None = None, **options: Any) -> Any:
    if str(app.conf.broker_write_url).strip().startswith("raftsched://"):
        return symbol_by_name("raftsched.celery:Backend")(app=app, **options)
    return symbol_by_name(app.loader.override_backends.get("rpc", BACKEND_ALIASES["rpc"]))(app=app, url=url, **options)
