"""Applies DeclareTasks and ReportSchedules, and withdraws both when their session drains or ends.

This only records which versions of an application's tasks are running. state/queries/task_schedules.py decides from
that record which schedules are live.
"""

from raftsched.internal.v1.task_versions_pb2 import DeclareTasks, ReportSchedules, TaskVersions, TaskVersionUse
from raftsched.model import limits
from raftsched.model.errors import InvalidField, TooManyRequests
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store import keys
from raftsched.store.jobs import task_versions

# The limits for one namespace. Stopped versions are remembered, so that an old worker that returns is not the newest.
RUNNING_MAX = 1_000
STOPPED_MAX = 64
# A worker needs only one namespace. Allowing more keeps an editor of another namespace from taking its place.
_NAMESPACES_OF_SESSION_MAX = 16
# The API cuts a report to less than this.
_REPORT_MAX_BYTES = 16_384


def apply_declare_tasks(context: ApplyContext, command: DeclareTasks) -> Done:
    """Records the session's version. Ignores a session that has ended, is draining or cannot serve the namespace.

    Raises InvalidField and TooManyRequests.
    """
    namespace, session = command.namespace, command.session
    if not 1 <= len(namespace) <= limits.NAMESPACE_MAX_LENGTH:
        raise InvalidField(f"must be 1–{limits.NAMESPACE_MAX_LENGTH} characters", field="namespace")
    writer, table, digest = context.writer, context.tables.task_versions, task_versions.digest_of(command.version)
    declared = task_versions.of_session(writer, session)
    if session and (declared.get(namespace) == digest or not task_versions.may_declare(writer, session, namespace)):
        return Done()
    if len({*declared, namespace}) > _NAMESPACES_OF_SESSION_MAX:
        raise InvalidField(f"has tasks in {_NAMESPACES_OF_SESSION_MAX} other namespaces", field="session")
    versions = task_versions.of_namespace(writer, namespace)
    if session and sum(one.sessions > 0 and one.digest != digest for one in versions.uses) >= RUNNING_MAX:
        raise TooManyRequests(f"The namespace's workers already have {RUNNING_MAX:,} different sets of tasks.")
    if namespace in declared:
        _leave(context, versions, declared[namespace])
    if all(one.digest != digest for one in versions.uses):
        writer.put(table, task_versions.version_key(namespace, digest), command.version.SerializeToString())
        versions.uses.add(digest=digest)
    use = _use_of(versions, digest)
    if not use.sessions:
        use.since_ms = context.now_ms
    if not (use.sessions and session):
        versions.revision = context.token
    if session:
        use.sessions += 1
        writer.put(table, task_versions.session_key(session, namespace), digest)
    else:
        versions.uses.sort(key=lambda one: one.digest == digest)
    _store(context, namespace, versions, digest)
    if not command.version.schedules:
        forget_if_unused(context, namespace)
    return Done()


def apply_report_schedules(context: ApplyContext, command: ReportSchedules) -> Done:
    """Replaces the session's report. Ignores a session that has ended, is draining or is another namespace's.

    Raises InvalidField.
    """
    if len(report := command.report.SerializeToString()) > _REPORT_MAX_BYTES:
        raise InvalidField(f"must have at most {_REPORT_MAX_BYTES:,} bytes", field="report")
    if task_versions.may_report(context.writer, command.session, command.session_namespace):
        if command.report.schedules:
            context.writer.put(context.tables.task_versions, task_versions.report_key(command.session), report)
        else:
            _delete_report(context, command.session)
    return Done()


def _delete_report(context: ApplyContext, session: int) -> None:
    if task_versions.get_report(context.writer, session).schedules:
        context.writer.delete(context.tables.task_versions, task_versions.report_key(session))


def withdraw(context: ApplyContext, session: int) -> None:
    """Removes the session's declarations and its report, if it has any."""
    _delete_report(context, session)
    for namespace, digest in task_versions.of_session(context.writer, session).items():
        context.writer.delete(context.tables.task_versions, task_versions.session_key(session, namespace))
        versions = task_versions.of_namespace(context.writer, namespace)
        _leave(context, versions, digest)
        _store(context, namespace, versions, digest)
        forget_if_unused(context, namespace)


def forget_if_unused(context: ApplyContext, namespace: str) -> None:
    """Removes the versions of a namespace that has neither a running version nor, by its interned name, any job."""
    writer, table = context.writer, context.tables.task_versions
    uses = task_versions.of_namespace(writer, namespace).uses
    has_jobs = writer.get(context.tables.interned, keys.interned(keys.NAMESPACE, namespace)) is not None
    if uses and not has_jobs and not any(one.sessions for one in uses):
        for one in uses:
            writer.delete(table, task_versions.version_key(namespace, one.digest))
        writer.delete(table, task_versions.namespace_key(namespace))


def _use_of(versions: TaskVersions, digest: bytes) -> TaskVersionUse:
    return next(one for one in versions.uses if one.digest == digest)


def _leave(context: ApplyContext, versions: TaskVersions, digest: bytes) -> None:
    use = _use_of(versions, digest)
    use.sessions -= 1
    if not use.sessions:
        use.since_ms = context.now_ms


def _store(context: ApplyContext, namespace: str, versions: TaskVersions, changed: bytes) -> None:
    """Writes the versions. If too many have stopped, forgets the one that stopped first, but never `changed`."""
    stopped = [one for one in versions.uses if not one.sessions]
    if len(stopped) > STOPPED_MAX:
        first = min((one for one in stopped if one.digest != changed), key=lambda one: one.since_ms)
        context.writer.delete(context.tables.task_versions, task_versions.version_key(namespace, first.digest))
        versions.uses.remove(first)
    context.writer.put(
        context.tables.task_versions, task_versions.namespace_key(namespace), versions.SerializeToString()
    )
