"""Declares a worker's tasks to the cluster, which decides which of their schedules are live.

A worker calls SyncSchedules in *rounds*: at its start, and then every few seconds. After the first round it sends its
tasks only when the node asks for them. state/queries/task_schedules.py has the rules.

A round that the cluster refuses is reported with ReportSchedules, so that the cluster's health shows it.

Only `keep_registered` and `keep_trying` use asyncio. The other coroutines also run without an event loop.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING

from raftsched.client.errors import InvalidField, PermissionDenied, RaftschedError
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import convert
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import build
from raftsched.client.tasks.names import NO_TASK_WARNING, package_of, with_task_name
from raftsched.client.types.access import AccessMode, Role
from raftsched.client.types.ensured import Ensured
from raftsched.client.types.values import JobSpec
from raftsched.v1 import apply_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

logger = logging.getLogger(__name__)

ROUND_S = 4.0
# The time between the rounds of a worker whose token does not allow them.
DENIED_ROUND_S = 30.0
# The roles that may register schedules. The table of roles is in model/grants.py, which the SDK cannot import.
_EDITING_ROLES = (Role.EDITOR, Role.APPLICATION, Role.ADMIN)
# The time that a call may take for each schedule, in addition to the client's timeout.
_SCHEDULE_S = 0.02


class Registrar:
    """Registers the schedules of one application.

    Args:
        tasks: The schedule of each task, by the task's name; None for a task without a schedule.
        application: The application's name, or "".
        is_unique: Whether the user has chosen that name. Otherwise other applications may have it too.
        packages: The application's packages, in addition to those that contain its tasks.
    """

    def __init__(
        self, tasks: Mapping[str, JobSpec | None], application: str, *, is_unique: bool, packages: Collection[str] = ()
    ) -> None:
        self._tasks, self._application, self._is_unique = tasks, application, is_unique
        self._specs = {name: spec for name, spec in tasks.items() if spec is not None}
        self._packages = {*packages, *map(package_of, tasks)}
        # Whether the application has schedules to manage, so that a failure to register them is worth an error.
        self.is_needed = is_unique or bool(self._specs)
        self.has_schedules = bool(self._specs)
        # The number of rounds that have ended without an error.
        self.rounds = 0
        # True until the cluster has accepted the tasks. It ignores those of a session that has just ended.
        self._is_starting = True
        # The schedules without a task that have been logged.
        self._orphans: set[str] = set()
        # The cluster's refusal of the latest round, until a round succeeds.
        self.refusal: RaftschedError | None = None
        # The session for which the cluster has taken the report of a refusal; 0 again after a round has succeeded.
        self._reported_session = 0

    async def register(self, client: "Client") -> list[Ensured]:
        """Makes every change at once, whatever workers run, and returns the effect on each schedule."""
        if not self.is_needed and not await _may_edit(client):
            return []
        return await self._sync(client, session=0, with_tasks=True)

    async def run_round(self, client: "Client", session: int) -> list[Ensured]:
        """Runs one round of a worker, and returns the effects on the schedules that it has applied or removed."""
        if not self.rounds and not self.is_needed and not await _may_edit(client):
            raise PermissionDenied("Registering schedules needs the role application or editor.")
        if isinstance(self.refusal, PermissionDenied) and not await _may_edit(client, despite_role=True):
            await self._report(client, session, self.refusal)
            raise self.refusal.with_traceback(None)
        try:
            effects = await self._sync(client, session, with_tasks=self._is_starting)
        except RaftschedError as error:
            if not error.retryable and not self.ends_worker(error):
                self.refusal = error
                await self._report(client, session, error)
            raise
        if self.refusal is not None and await self._report(client, session, None):
            self.refusal = None
        self.rounds += 1
        return effects

    def ends_worker(self, error: Exception) -> bool:
        """Whether the error shows an invalid schedule at the worker's start. Later, no error may end the worker."""
        return isinstance(error, InvalidField) and self.is_needed and not self.rounds and self.refusal is None

    async def _report(self, client: "Client", session: int, refusal: RaftschedError | None) -> bool:
        """Tells the cluster why the schedules are not registered, or with None that they are.

        Returns False if the report should be repeated.
        """
        if not self.has_schedules:
            return True
        request = build(apply_pb2.ReportSchedulesRequest, session=session, schedule_namespace=client.namespace)
        try:
            if refusal is not None:
                request.reason, request.error = refusal.reason, str(refusal)
                request.is_repeat = session == self._reported_session
                request.jobs.extend(self._task_set(client.namespace).jobs)
            for job in request.jobs:
                # The token may have no role in this namespace.
                job.ClearField("namespace")
            await ClientRpc(client).call(lambda stubs: stubs.apply.ReportSchedules, request)
        except RaftschedError as error:
            logger.debug("the cluster has not taken the report about the schedules: %s", error)
            return not error.retryable
        self._reported_session = session if refusal is not None else 0
        return True

    async def _sync(self, client: "Client", session: int, *, with_tasks: bool) -> list[Ensured]:
        request = build(
            apply_pb2.SyncSchedulesRequest, namespace=client.namespace, session=session, is_starting=self._is_starting
        )
        if with_tasks:
            request.tasks.CopyFrom(self._task_set(client.namespace))
        try:
            response = await ClientRpc(client).call(
                lambda stubs: stubs.apply.SyncSchedules, request, _SCHEDULE_S * len(request.tasks.jobs)
            )
        except InvalidField as error:
            raise with_task_name(error, [*self._specs], "tasks.jobs") from None
        if response.wants_tasks and not with_tasks:
            return await self._sync(client, session, with_tasks=True)
        self._is_starting &= response.wants_tasks
        await self._on_orphans(client, {*response.orphans})
        return [from_message(Ensured, result, job=None) for result in response.results]

    async def _on_orphans(self, _client: "Client", names: set[str], /) -> None:
        """Takes the schedules that no running worker has, but that the cluster keeps."""
        for name in sorted(names - self._orphans):
            self._orphans.add(name)
            logger.warning(NO_TASK_WARNING, name)

    def _task_set(self, namespace: str) -> apply_pb2.TaskSet:
        return build(
            apply_pb2.TaskSet,
            application=self._application,
            application_is_derived=not self._is_unique,
            names=[*self._tasks],
            packages=[*self._packages],
            jobs=[convert.job_message(spec, namespace) for spec in self._specs.values()],
        )


async def keep_registered(registrar: Registrar, run_round: Callable[[], Awaitable[list[Ensured]]]) -> None:
    """Runs the registrar's rounds until it is cancelled, or finds that its role does not allow them.

    Raises InvalidField for an invalid schedule. Other errors are only logged, because they must not stop the worker.
    """
    # A lasting error is logged once, and not in every round.
    logged: type[Exception] | None = type(registrar.refusal) if registrar.refusal else None
    while True:
        try:
            effects = await run_round()
        except Exception as error:
            if registrar.ends_worker(error):
                raise
            # A missing permission is logged as an error only if this code has schedules. Otherwise the round would only
            # have pruned old ones.
            matters = registrar.has_schedules if isinstance(error, PermissionDenied) else registrar.is_needed
            level = logging.ERROR if matters and type(error) is not logged else logging.DEBUG
            trace = None if isinstance(error, RaftschedError) else error
            logger.log(level, "the schedules of the tasks are not registered: %s", error, exc_info=trace)
            logged = type(error)
            if isinstance(error, PermissionDenied):
                return
        else:
            logged = None
            for effect in effects:
                if effect.changed:
                    logger.info("schedule %s: %s", effect.name, effect.outcome.lower())
        await asyncio.sleep(ROUND_S)


async def keep_trying(registrar: Registrar, run_round: Callable[[], Awaitable[list[Ensured]]]) -> None:
    """Like `keep_registered`, but a worker with schedules goes on after a denial, at a slower pace.

    Its grant may be extended, or enforcement turned off, while it runs, and a new session needs the report again.
    """
    await keep_registered(registrar, run_round)
    while registrar.has_schedules:
        await asyncio.sleep(DENIED_ROUND_S)
        await keep_registered(registrar, run_round)


async def _may_edit(client: "Client", *, despite_role: bool = False) -> bool:
    """Whether the client's role allows `apply` in the client's namespace.

    A worker whose role does not allow it should not just try, because it would then appear in `Client.refusals`, which
    operators check for misconfigured callers. With `despite_role`, any role will do while roles are not enforced.
    """
    identity = await client.who_am_i()
    if despite_role and identity.mode != AccessMode.ENFORCE:
        return True
    grant = identity.grant
    return grant is None or (grant.role in _EDITING_ROLES and grant.namespace in ("", client.namespace))
