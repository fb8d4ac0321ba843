"""Checks the list APIs: searches against a full scan of the rows, and pagination across different nodes."""

import random
import re
from collections.abc import Awaitable, Callable
from typing import Any

from google.protobuf.message import Message

from raftsched.api.jobs.messages import timestamp
from raftsched.state.queries.executions import execution_record, own_payload
from raftsched.state.queries.failure_groups import failure_group_of
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search import executions, jobs
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table, key_rows, payloads
from raftsched.store.jobs.step_names import step_name
from raftsched.v1 import execution_pb2, job_pb2
from tests.sim.world.timeline import Violation
from tests.unit.state.support.due_entries import due_entries
from tests.unit.state.support.searches import all_pages, change_ms, check_index

_STATES: Any = execution_pb2.ExecutionState.values()[1:]


async def page_through(call: Callable[[str, Message], Awaitable[Any]], rng: random.Random) -> None:
    """Checks that a paged search returns, once and in order, the executions that were listed both before
    and after it.
    """

    async def listed(page_size: int, pages: int) -> list[int]:
        request = execution_pb2.ListExecutionsRequest(filter={}, page_size=page_size, read={"linearizable": True})
        ids: list[int] = []
        for _ in range(pages):
            page = await call("executions", request)
            ids += [one.id for one in page.executions]
            if not page.next_page_token:
                return [*ids, 0]
            request.page_token = page.next_page_token
        return ids

    before, paged, after = await listed(15, 1), await listed(rng.randint(1, 5), 3), await listed(15, 1)
    missed = {one for one in set(before) & set(after) if one >= paged[-1]} - set(paged)
    if missed or paged != sorted(set(paged), reverse=True):
        raise Violation(f"pages of executions hold {paged} and miss {missed}")


def check_searches(view: View, rng: random.Random, filters: int = 1) -> None:
    """Compares the execution index and random searches with a full scan. Raises Violation."""
    try:
        check_index(view)
    except AssertionError as error:
        raise Violation(str(error)) from error
    stored = {keys.unpack_id(key): (rows.ExecutionRow.unpack(row), row) for key, row in ExecutionReader(view).scan()}
    for _ in range(filters if stored else 0):
        _check_executions(view, stored, rng)
    _check_jobs(view, rng)


def _check_executions(view: View, stored: dict[int, tuple[rows.ExecutionRow, bytes]], rng: random.Random) -> None:
    def settings(one: int) -> Any:
        return get_profile(view, stored[one][1][rows.EXECUTION_PROFILE])

    def group(one: int) -> str:
        failure = failure_group_of(view, one, stored[one][1])
        return failure.id if failure else ""

    model = rng.choice(
        [one for one, (row, _) in stored.items() if row.error and rng.random() < 0.5][-50:]
        + rng.choices(list(stored), k=50)
    )
    like = stored[model][0]
    states = {like.status, *rng.sample(_STATES, rng.randint(0, 2))}
    since_ms, until_ms = change_ms(like) - rng.choice((0, 5_000)), change_ms(like) + rng.choice((0, 1, 5_000))
    conditions: dict[str, tuple[Any, Callable[[int, rows.ExecutionRow], bool]]] = {
        "states": (sorted(states), lambda _, row: row.status in states),
        "since": (timestamp(since_ms), lambda _, row: change_ms(row) >= since_ms),
        "until": (timestamp(until_ms), lambda _, row: change_ms(row) < until_ms),
        "unresolved": (True, lambda _, row: not row.replayed_as),
        "handler": (settings(model).handler, lambda one, _: settings(one).handler == settings(model).handler),
        "failure_group": (group(model), lambda one, _: not group(model) or group(one) == group(model)),
    }
    if job_table.get(view, keys.pack_id(like.job)):
        conditions["job_id"] = (like.job, lambda _, row: row.job == like.job)
    own = {
        one: own_payload(view, execution_record(view, one, row, {}))
        for one, (_, row) in stored.items()
        if row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD
    }
    replaced = [one for one, (row, _) in stored.items() if payloads.is_before_change(view, keys.pack_id(row.job), one)]
    own = dict.fromkeys(replaced, b"") | own
    field, part, has_part = _drawn_contents(view, rng, like.job, own.get(model))
    conditions[field] = (part, lambda one, row: has_part(row.job, settings(one).handler, own.get(one)))
    chosen = dict(rng.sample(list(conditions.items()), rng.randint(1, 3)))
    wanted = execution_pb2.ExecutionFilter(**{name: value for name, (value, _) in chosen.items()})
    right = [one for one, (row, _) in stored.items() if all(holds(one, row) for _, holds in chosen.values())]
    bounds = rng.randint(1 + len(right) // 10, 1 + len(right)), rng.choice((200, 5_000))
    newest = rng.choice((keys.MAX_ID, model + 1))
    found = all_pages(lambda at: executions.newest_first(view, wanted, at), newest, *bounds)
    _compare(wanted, found, [one for one in reversed(right) if one <= newest])

    wanted.namespace, backwards = settings(model).namespace, rng.random() < 0.5
    dead = [
        (row.changed_ms, one)
        for one in right
        if (row := stored[one][0]).status == execution_pb2.EXECUTION_STATE_DEAD_LETTER
        and not row.replayed_as
        and settings(one).namespace == wanted.namespace
    ]
    start = (keys.MAX_MS if backwards else 0, 0)
    found = all_pages(lambda at: executions.dead_letters(view, wanted, at, backwards=backwards), start, *bounds)
    _compare(wanted, found, [one for _, one in sorted(dead, reverse=backwards)])


def _check_jobs(view: View, rng: random.Random) -> None:
    due_ms = {
        keys.unpack_id(key[keys.DUE_JOB]): keys.due_ms_of(key)
        for key, kind in due_entries(view)
        if kind != rows.DUE_RETRY
    }
    wanted = job_pb2.JobFilter(name_contains=rng.choice(("", "E-")))
    stored = {keys.unpack_id(key): row for key, row in job_table.scan(view)}
    right = [job for job, row in stored.items() if wanted.name_contains in rows.JobRow.unpack(row).name.upper()]
    if right and rng.random() < 0.5:
        field, part, has_part = _drawn_contents(view, rng, rng.choice(right), None)
        setattr(wanted, field, part)
        right = [job for job in right if has_part(job, get_profile(view, stored[job][rows.JOB_PROFILE]).handler, None)]
    limit = rng.randint(1 + len(right) // 10, 1 + len(right))
    _compare(
        wanted, all_pages(lambda at: jobs.by_id(view, wanted, at, newest_first=True), keys.MAX_ID, limit), right[::-1]
    )
    right.sort(key=lambda job: due_ms.get(job, keys.MAX_MS))
    _compare(wanted, all_pages(lambda at: jobs.by_next_run(view, wanted, at), (0, 0), limit, 200), right)


def _drawn_contents(
    view: View, rng: random.Random, model: int, own: bytes | None
) -> tuple[str, str, Callable[[int, str, bytes | None], bool]]:
    """Draws one of the fields `text`, `payload_contains` and `key`, with a value that is taken from the job `model`.

    Also returns the condition, on a job, a handler and an execution's own payload.
    """

    def texts(job: int, handler: str, payload: bytes | None) -> list[str]:
        packed_job, step = keys.pack_id(job), step_name(view, job)
        if (job_row := job_table.get(view, packed_job)) is None:
            return []
        payload = view.get(view.tables.payloads, packed_job) or b"" if payload is None else payload
        key, title = key_rows.of_job(view, packed_job).text, step.title if step else ""
        return [key, payload.decode(errors="replace"), rows.job_name(job_row), title, handler]

    field, compared = rng.choice((("key", slice(1)), ("payload_contains", slice(1, 2)), ("text", slice(None))))
    of_model = [*filter(None, texts(model, "", own)[compared]), "a"]
    if field == "key":
        return field, of_model[0], lambda *item: texts(*item)[compared] == of_model[:1]
    part = rng.choice(re.findall(r"[\w-]{1,8}", " ".join(of_model)[:200]) or "a")
    return field, part.upper(), lambda *item: any(part.lower() in text.lower() for text in texts(*item)[compared])


def _compare(wanted: Message, found: list[int], right: list[int]) -> None:
    if found != right:
        raise Violation(f"a search for {wanted} finds {found[:50]}, not {right[:50]}")
