"""Helpers that create failed executions for the search tests."""

from datetime import UTC, datetime, timedelta

from raftsched.internal.v1 import command_pb2
from tests.unit.api.support import START_MS, Api

START, MINUTE = datetime.fromtimestamp(START_MS / 1000, UTC), timedelta(minutes=1)


def fail_next(api: Api, error_class: str, text: str, *, permanent: bool = True) -> None:
    leased = api.core.lease(api.core.open_session(), limit=1)
    command = command_pb2.Command()
    command.fail.failures.add(
        token=leased.token,
        execution=leased.executions[0],
        error=f"{error_class}: {text}\n  in run",
        error_classes=[error_class],
        permanent=permanent,
    )
    api.core.apply(command)
