"""Checks that no referenced interned row is missing, and that no unreferenced one remains after a complete sweep."""

from collections.abc import Callable

from raftsched.store import keys, rows
from raftsched.store.jobs import key_holders, profile_rows
from raftsched.store.jobs.backfill_rows import BackfillRow, backfill_key
from raftsched.store.meta import meta_keys, sweep_rows
from raftsched.store.queues.limit_rows import LimitRow
from raftsched.v1 import limit_pb2

Table = Callable[[str], list[tuple[bytes, bytes]]]

_NAME_KINDS = (keys.NAMESPACE, keys.QUEUE, keys.TENANT, keys.HANDLER, keys.CONCURRENCY_KEY, keys.SETTINGS)
_KIND_OF_SCOPE = {
    limit_pb2.LIMIT_SCOPE_QUEUE: keys.QUEUE,
    limit_pb2.LIMIT_SCOPE_TENANT: keys.TENANT,
    limit_pb2.LIMIT_SCOPE_HANDLER: keys.HANDLER,
}
_ROWS_OF_SCHEDULES = (
    b"tick_table",
    meta_keys.META_STAMPING,
    meta_keys.META_RESTAMP_AFTER,
    meta_keys.META_EARLY,
    meta_keys.META_LOOKBACK,
    meta_keys.META_TICK_PIN,
    meta_keys.META_KEEP_TICKS,
)


def check_interned(table: Table) -> None:
    """Checks the interned rows. `table` is a function that returns the rows of the table with a given name."""
    meta = dict(table("meta"))
    is_swept = sweep_rows.META_SWEPT in meta and sweep_rows.META_SWEEP not in meta
    # An unused name stays while it has a token bucket, whose removal must then request a sweep.
    buckets = table("buckets") if sweep_rows.META_AWAITS_BUCKET in meta else ()
    awaited = {(_KIND_OF_SCOPE.get(_id(key), keys.CONCURRENCY_KEY), _id(key[4:])) for key, _ in buckets}
    jobs = [rows.JobRow.unpack(job_row) for _, job_row in table("jobs")]
    profiles, schedules = ({_id(key) for key, _ in table(name)} for name in ("profiles", "schedules"))
    names = {keys.unpack_interned_text(key) for key, _ in table("interned") if key[0] not in _NAME_KINDS}
    for what, stored, used in (
        ("profiles", profiles, {job.profile for job in jobs} | _profiles_of_occurrences(table)),
        ("schedules", schedules, {job.schedule for job in jobs} - {0}),
        ("names", names, _used_names(table)),
    ):
        assert used <= stored, f"{what} in use were removed: {used - stored}"
        assert stored <= used | awaited or not is_swept, f"unused {what} are left: {stored - used}"
    assert {_id(value) for _, value in table("profile_ids")} == profiles
    assert {_id(value) for _, value in table("schedule_ids")} == schedules
    assert {(key[0], _id(value)) for key, value in table("interned") if key[0] in _NAME_KINDS} == names
    assert {_id(key) for key, _ in table("ticks")} <= schedules, "ticks have outlived their schedule"
    for prefix in _ROWS_OF_SCHEDULES:
        assert {_id(key.removeprefix(prefix)) for key in meta if key.startswith(prefix)} <= schedules, prefix


def _id(key: bytes) -> int:
    return keys.unpack_small_id(key[:4])


def _profiles_of_occurrences(table: Table) -> set[int]:
    backfills = (value for key, value in table("backfills") if key <= backfill_key(keys.MAX_ID))
    waiting = (value for key, value in table("extras") if key[keys.ID_BYTES] == keys.EXTRA_WAITING)
    stopping = (value for key, value in table("key_holders") if key.startswith(key_holders.HANDLER))
    return {
        *(key_holders.StoppingHandler.unpack(value).profile for value in stopping),
        *(_id(execution_row[rows.EXECUTION_PROFILE]) for _, execution_row in table("executions")),
        *(BackfillRow.unpack(value).profile for value in backfills),
        *(rows.WAITING.unpack_from(value)[2] for value in waiting),
    } - {0}


def _used_names(table: Table) -> set[tuple[int, int]]:
    used = {(_KIND_OF_SCOPE[key[0]], LimitRow.unpack(value).id) for key, value in table("limits")}
    interned = dict(table("interned"))
    for _, value in table("profiles"):
        if profile_rows.is_narrow(value):
            key, tenant, settings = profile_rows.NARROW.unpack(value)
            settings_row = interned.get(keys.interned_text(keys.SETTINGS, settings))
            assert settings_row, f"settings in use were removed: {settings}"
            namespace, queue, handler = profile_rows.SETTINGS.unpack_from(settings_row)
            used.update(zip(_NAME_KINDS, (namespace, queue, tenant, handler, key, settings), strict=True))
        else:
            used.update(zip(_NAME_KINDS, profile_rows.WHOLE.unpack_from(value), strict=False))
    for key, value in table("key_holders"):
        if key.startswith(key_holders.HANDLER):
            used.add((keys.CONCURRENCY_KEY, key_holders.StoppingHandler.unpack(value).concurrency_key))
    return used - {(keys.CONCURRENCY_KEY, 0)}
