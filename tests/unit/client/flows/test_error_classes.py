"""Every later run takes the `except` clause of the first, also if the error's class is made at run time."""

import asyncio
import contextlib
import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from types import SimpleNamespace
from typing import Any

import botocore.session
import pytest
from botocore.exceptions import ClientError
from botocore.loaders import create_loader
from botocore.stub import Stubber

from raftsched.client import Context, RetryPolicy, Worker
from raftsched.client.flows.error_classes import ErrorClasses
from raftsched.testing import LocalCluster

LOADER = create_loader()


def aws(service: str) -> Any:
    """Returns a client of a new session. As in a new process, its error classes do not exist yet."""
    session = botocore.session.Session()
    session.register_component("data_loader", LOADER)
    address = {"region_name": "eu-west-1", "endpoint_url": "http://127.0.0.1:1"}
    return session.create_client(service, **address, aws_access_key_id="test", aws_secret_access_key="test")


def describe(tables: Any) -> None:
    with Stubber(tables) as stub:
        stub.add_client_error("describe_table", "ResourceNotFoundException", "no table")
        tables.describe_table(TableName="orders")


def outcomes(part: Callable[[Context], Any]) -> list[object]:
    """Runs the part in three runs of one flow, and returns what it has returned in each."""
    app, found = Worker(), []

    def flow(ctx: Context) -> None:
        found.append(part(ctx))
        ctx.sleep(1)
        ctx.sleep(1)

    async def async_flow(ctx: Context) -> None:
        found.append(await part(ctx))
        await ctx.asleep(1)
        await ctx.asleep(1)

    app.handler("flow")(async_flow if part.__name__.startswith("async_") else flow)
    with LocalCluster(app) as cluster:
        cluster.client.create("flow", retry=RetryPolicy(max_attempts=1))
        cluster.advance(10)
    return found


def between_rivals(ctx: Context) -> object:
    tables, secrets, other_tables = aws("dynamodb"), aws("secretsmanager"), aws("dynamodb")
    try:
        ctx.step("describe", describe, tables)
    except (secrets.exceptions.ResourceNotFoundException, other_tables.exceptions.ResourceNotFoundException):
        return "a rival"
    except tables.exceptions.ResourceNotFoundException as error:
        is_exact = type(error) is tables.exceptions.ResourceNotFoundException
        return is_exact and error.response["Error"]["Message"] == "no table"


def beside_only_a_rival(ctx: Context) -> object:
    secrets = aws("secretsmanager")
    try:
        ctx.step("describe", lambda: describe(aws("dynamodb")))
    except secrets.exceptions.ResourceNotFoundException:
        return "a rival"
    except ClientError as error:
        return error.operation_name == "DescribeTable"


def through_calls(ctx: Context) -> object:
    client = cache(lambda *, service: {"client": aws(service)})
    try:
        ctx.step("describe", lambda: describe(client(service="dynamodb")["client"]))
    except client(service="dynamodb")["client"].exceptions.from_code("ResourceNotFoundException"):
        return True


def suppressed(ctx: Context) -> object:
    client = cache(aws)
    with contextlib.suppress(KeyError, client("dynamodb").exceptions.ResourceNotFoundException):
        client("secretsmanager").exceptions  # noqa: B018
        ctx.step("describe", lambda: describe(client("dynamodb")))
        return "no error"
    return True


def by_isinstance(ctx: Context) -> object:
    tables = aws("dynamodb")
    try:
        ctx.step("describe", describe, tables)
    except ClientError as error:
        return isinstance(error, tables.exceptions.ResourceNotFoundException)


class Tables:
    def __init__(self) -> None:
        self.client = aws("dynamodb")

    @contextlib.contextmanager
    def tolerating(self) -> Iterator[None]:
        with contextlib.suppress(self.client.exceptions.ResourceNotFoundException):
            yield

    def is_harmless(self, error: Exception) -> bool:
        return self.is_missing(error)

    def is_missing(self, error: Exception) -> bool:
        return isinstance(error, self.client.exceptions.ResourceNotFoundException)


def in_a_helpers_method(ctx: Context) -> object:
    tables = Tables()
    with tables.tolerating():
        ctx.step("describe", describe, tables.client)
        return "no error"
    return True


def by_a_helpers_helper(ctx: Context) -> object:
    shop = SimpleNamespace(tables=Tables())
    try:
        ctx.step("describe", describe, shop.tables.client)
    except ClientError as error:
        return shop.tables.is_harmless(error)


def in_a_context_manager(ctx: Context) -> object:
    tables, caught = aws("dynamodb"), []

    @contextlib.contextmanager
    def tolerating() -> Iterator[None]:
        try:
            yield
        except tables.exceptions.ResourceNotFoundException:
            caught.append(True)

    with tolerating():
        ctx.step("describe", describe, tables)
    return caught == [True]


def around_a_thread(ctx: Context) -> object:
    tables = aws("dynamodb")
    with ThreadPoolExecutor() as pool:
        try:
            pool.submit(ctx.step, "describe", describe, tables).result()
        except tables.exceptions.ResourceNotFoundException:
            return True


async def async_around_a_group(ctx: Context) -> object:
    tables, is_caught = aws("dynamodb"), False
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(ctx.astep("describe", describe, tables))
    except* tables.exceptions.ResourceNotFoundException:
        is_caught = True
    return is_caught


async def async_after_a_wait(ctx: Context) -> object:
    tables = aws("dynamodb")
    [task], _ = await asyncio.wait([asyncio.create_task(ctx.astep("describe", describe, tables))])
    try:
        task.result()
    except tables.exceptions.ResourceNotFoundException:
        return True


def fail(error: BaseException) -> None:
    raise error


def error_class(*bases: type) -> type:
    return type("Missing", bases or (Exception,), {})


Missing, AlsoMissing = error_class(), error_class()


def with_the_name_of_a_global(ctx: Context) -> object:
    try:
        ctx.step("fail", fail, AlsoMissing())
    except Missing:
        return "a rival"
    except AlsoMissing:
        return True


def by_a_made_base(ctx: Context) -> object:
    base = error_class()
    try:
        ctx.step("fail", lambda: fail(type("Gone", (base,), {})()))
    except base:
        return True


def in_a_recursion(ctx: Context) -> object:
    kinds = [error_class() for _ in range(3)]

    def attempt(depth: int) -> object:
        kind = kinds[depth]
        try:
            return attempt(depth + 1) if depth < 2 else ctx.step("fail", fail, kinds[1]())
        except kind:
            return depth == 1

    return attempt(0)


@pytest.mark.parametrize(
    "part",
    [
        between_rivals,
        beside_only_a_rival,
        through_calls,
        suppressed,
        by_isinstance,
        in_a_context_manager,
        in_a_helpers_method,
        by_a_helpers_helper,
        around_a_thread,
        async_around_a_group,
        async_after_a_wait,
        with_the_name_of_a_global,
        by_a_made_base,
        in_a_recursion,
    ],
)
def test_every_run_takes_the_same_clause(part: Callable[[Context], Any]) -> None:
    assert outcomes(part) == [True] * 3


def test_a_journal_with_only_the_names_of_classes_gets_the_class_of_the_clause(monkeypatch: pytest.MonkeyPatch) -> None:
    described = ErrorClasses.described
    monkeypatch.setattr(ErrorClasses, "described", lambda *given: {"classes": described(*given)["classes"]})
    assert outcomes(through_calls) == [True] * 3


def test_only_clauses_are_called_and_only_for_a_class_that_its_module_lacks() -> None:
    calls = []

    def noted(name: str) -> Any:
        calls.append(name)
        return OSError

    def part(ctx: Context, kind: type) -> None:
        try:
            ctx.step("fail", fail, kind())
        except kind:
            return
        except noted("clause"):
            noted("body").Missing  # noqa: B018

    outcomes(lambda ctx: part(ctx, KeyError))
    assert calls == []
    outcomes(lambda ctx: part(ctx, error_class()))
    assert set(calls) == {"clause"}


def test_the_journal_has_no_text_of_a_clause() -> None:
    kinds = {"hunter2": error_class()}
    try:
        record = ErrorClasses(object()).described(kinds["hunter2"])
    except kinds["hunter2"]:
        raise
    assert True in record["mentions"].values()
    assert "hunter2" not in json.dumps(record)
