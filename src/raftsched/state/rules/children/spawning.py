"""Stages the pages of a spawn, seals it with the last page, and then turns the pages into jobs."""

from dataclasses import replace

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, JobStateForbids
from raftsched.state.context import ApplyContext
from raftsched.state.results import Spawned
from raftsched.state.rules.children import journal, parents
from raftsched.state.rules.creation.checks import check_jobs, check_profiles
from raftsched.state.rules.creation.columns import JobColumns, columns, packed_columns
from raftsched.state.rules.creation.new_jobs import intern_profiles, write_jobs
from raftsched.store import keys, rows
from raftsched.store.executions import families
from raftsched.store.executions.families import ChildRange, Family, Spawn, Upload
from raftsched.store.writer import has_at_least
from raftsched.v1.child_pb2 import JOURNAL_ENTRY_TYPE_SPAWN, JournalEntry

# A log entry's work is limited, and measured in rows written. A page counts as a fixed part, and one row for this many
# bytes.
_PAGE_ROWS = 10
_BYTES_PER_ROW = 1_024


def apply_spawn_children(context: ApplyContext, command: command_pb2.SpawnChildren) -> Spawned:
    """Takes one page of an upload. Raises LeaseOver, InvalidField or JobStateForbids."""
    execution_row = parents.leased_row(context, command.execution, command.token)
    if (spawned := _upload_page(context, command, execution_row)).spawn:
        entry = JournalEntry(
            type=JOURNAL_ENTRY_TYPE_SPAWN, name=command.key, spawn=spawned.spawn, concurrent=command.concurrent
        )
        entry.children.total = spawned.count
        journal.record(context, command.execution, command.token, execution_row, entry)
    return spawned


def _upload_page(context: ApplyContext, command: command_pb2.SpawnChildren, execution_row: bytes) -> Spawned:
    writer, table = context.writer, context.tables.families
    family = parents.family_for(context, command.execution, execution_row)
    if spawn := families.spawn_of_key(writer, family.id, command.key):
        return Spawned(spawn.number, spawn.total)
    if family.cancelled or execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
        raise JobStateForbids("The execution is being cancelled, so it cannot spawn children.")
    size = check_page(context, command.create, execution_row)
    upload_key = families.own_key(family.id, families.UPLOAD) + families.hashed(command.key)
    stored = Upload.unpack(value) if (value := writer.get(table, upload_key)) else None
    upload = _upload_of(context, command, stored)
    _check_limits(context, family, command.key, command.offset + size, is_new=stored is None)
    if not command.last and command.offset + size <= upload.size:
        # The page is empty, or has arrived before.
        return Spawned()
    if command.offset != upload.size:
        raise InvalidField(f"must be {upload.size:,}, the number of jobs in the upload so far", field="offset")

    parents.keep(context, family)
    if stored and stored.id != upload.id:
        discard(context, upload_key, stored)
    if size:
        put_page(context, families.key_of(families.PAGE, upload.id) + keys.pack_small_id(upload.size), command.create)
    upload = upload._replace(size=upload.size + size)
    if not command.last:
        writer.put(table, upload_key, upload.pack())
        return Spawned()
    writer.delete(table, upload_key)
    return _seal(context, family, command.key, upload)


def put_page(context: ApplyContext, page_key: bytes, create: command_pb2.CreateJobs) -> None:
    page = command_pb2.Command(create_jobs=create, trace=context.trace)
    value = keys.pack_id(context.now_ms) + page.SerializeToString(deterministic=True)
    context.writer.put(context.tables.families, page_key, value)


def _upload_of(context: ApplyContext, command: command_pb2.SpawnChildren, stored: Upload | None) -> Upload:
    if stored is None or (stored.token, stored.number) < (command.token, command.upload):
        return Upload(context.token, command.token, command.upload)
    if stored.number != command.upload:
        raise InvalidField(f"was replaced by upload {stored.number} of the same key", field="upload")
    return stored


def _columns(context: ApplyContext, create: command_pb2.CreateJobs) -> JobColumns:
    return columns(context.writer, create) if create.jobs else packed_columns(context.writer, create)


def check_page(context: ApplyContext, create: command_pb2.CreateJobs, parent_row: bytes) -> int:
    """Returns the number of jobs. Raises InvalidField unless they can be created at any later time."""
    jobs = _columns(context, create)
    if not jobs.profiles:
        return 0
    if len(jobs.profiles) > limits.SPAWN_PAGE_MAX_JOBS:
        raise InvalidField(f"a page takes at most {limits.SPAWN_PAGE_MAX_JOBS:,} jobs", field="jobs")
    profiles = check_profiles(create)
    if create.schedules or any(jobs.names) or any(profile.dependency_rule for profile in profiles):
        raise InvalidField("a child cannot have a name, a recurring schedule or dependencies", field="jobs")
    if any(profile.has_key for profile in profiles):
        raise InvalidField("a child cannot have a job key", field="jobs")
    namespace = context.catalog.profile(parent_row[rows.EXECUTION_PROFILE]).message.namespace
    if any(profile.namespace != namespace for profile in profiles):
        raise InvalidField(f"a child must be in its parent's namespace, {namespace!r}", field="jobs")
    check_jobs(context, jobs, create, profiles)
    return len(jobs.profiles)


def _check_limits(context: ApplyContext, family: Family, key: str, size: int, *, is_new: bool) -> None:
    for field, count, limit, problem in (
        ("key", len(key), limits.SPAWN_KEY_MAX_LENGTH, "must be at most {:,} characters"),
        ("key", family.spawns + 1, limits.SPAWNS_MAX, "an execution can spawn at most {:,} times"),
        ("jobs", family.children + size, limits.CHILDREN_MAX, "an execution can have at most {:,} children"),
        ("jobs", family.depth + bool(size), limits.CHILD_DEPTH_MAX, "children can be nested at most {:,} deep"),
    ):
        if count > limit:
            raise InvalidField(problem.format(limit), field=field, limit=str(limit))
    uploads = families.own_key(family.id, families.UPLOAD)
    if is_new and has_at_least(context.writer, context.tables.families, uploads, limits.SPAWNS_MAX):
        raise InvalidField(f"an execution can have at most {limits.SPAWNS_MAX:,} incomplete uploads", field="key")


def _seal(context: ApplyContext, family: Family, key: str, upload: Upload) -> Spawned:
    writer, table, number = context.writer, context.tables.families, family.spawns + 1
    families.put(writer, family._replace(spawns=number, children=family.children + upload.size))
    families.put_spawn(writer, Spawn(family.id, number, upload.size, key=key))
    by_key = families.own_key(family.id, families.SPAWN_KEY) + families.hashed(key)
    writer.put(table, by_key, keys.pack_small_id(number))
    create_later(context, family.id, number, upload)
    return Spawned(number, upload.size)


def create_later(context: ApplyContext, family: int, spawn: int, upload: Upload) -> None:
    """Queues the upload's pages to become the children of a sealed spawn."""
    if upload.size:
        item = families.key_of(families.TO_CREATE, context.index, upload.id)
        context.writer.put(context.tables.families, item, keys.pack_id(family) + keys.pack_id(spawn))


def create_page(context: ApplyContext, upload: int, item: bytes) -> tuple[command_pb2.CreateJobs, JobColumns] | None:
    """Creates the jobs of a sealed spawn's next page. The spawn then queues again, behind those that are waiting.

    Returns the page and its jobs, unless they are about to be cancelled.
    """
    spawn = families.get_spawn(context.writer, *keys.unpack_pair(item))
    value = _take_page(context, upload)
    page = command_pb2.Command.FromString(value[keys.ID_BYTES :])
    jobs = _columns(context, page.create_jobs)
    if spawn.is_cleanup:
        # A start deadline must not count from the time at which the handler has named it.
        jobs = replace(jobs, due_ms=[context.now_ms])
    elif (arrived_ms := keys.unpack_id(value[: keys.ID_BYTES])) > context.now_ms:
        # The clock has been set back since the page arrived.
        due_ms = [
            context.rewind.corrected_run_at_ms(one, arrived_ms, context.now_ms, is_delayed=at in jobs.delayed)
            for at, one in enumerate(jobs.due_ms)
        ]
        jobs = replace(jobs, due_ms=due_ms)
    context.trace = page.trace
    job_ids = write_jobs(context, jobs, intern_profiles(context, jobs, page.create_jobs), []).job_ids
    first, size = job_ids[0], len(job_ids)
    context.trace = ""
    families.put_range(context.writer, ChildRange(spawn.family, spawn.number, spawn.created, first, size))
    families.put_spawn(context.writer, spawn._replace(created=spawn.created + size))
    if spawn.created + size < spawn.total:
        context.writer.put(
            context.tables.families, families.key_of(families.TO_CREATE, context.index + 1, upload), item
        )
    is_cancelled = spawn.cancelled or families.get(context.writer, spawn.family).cancelled
    return None if is_cancelled and not spawn.is_cleanup else (page.create_jobs, jobs)


def discard_uploads(context: ApplyContext, family: Family) -> None:
    for key, value in list(families.scan(context.writer, families.own_key(family.id, families.UPLOAD))):
        discard(context, key, Upload.unpack(value))


def discard(context: ApplyContext, upload_key: bytes, upload: Upload) -> None:
    context.writer.delete(context.tables.families, upload_key)
    context.writer.put(context.tables.families, families.key_of(families.TO_DISCARD, upload.id), b"")


def discard_page(context: ApplyContext, upload: int, item: bytes) -> None:
    """Deletes the next page of a discarded upload."""
    if _take_page(context, upload):
        context.writer.put(context.tables.families, families.key_of(families.TO_DISCARD, upload), item)


def _take_page(context: ApplyContext, upload: int) -> bytes:
    """Deletes the upload's first page and returns it; empty if none is left."""
    for key, value in families.scan(context.writer, families.key_of(families.PAGE, upload)):
        context.writer.delete(context.tables.families, key)
        context.writer.written_rows += _PAGE_ROWS + len(value) // _BYTES_PER_ROW
        return value
    return b""
