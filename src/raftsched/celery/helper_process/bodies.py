"""Fetches the bodies of large messages for the Celery worker, and deletes those that no job needs any more.

body_registry.py describes how they are stored. Every helper of a namespace sweeps, and any of them may repeat a step.
"""

import asyncio
import logging
import time
from collections.abc import Iterable
from math import inf
from typing import Any

from raftsched.celery import large_values
from raftsched.celery.body_registry import LABEL, REGISTRY, sending_key
from raftsched.celery.helper_process.parent import Parent
from raftsched.celery.protocol import RETURNED, End, Lease, Outcome
from raftsched.client import Client, JobState, KeyWrite, RaftschedError
from raftsched.client.errors import JobNotFound

logger = logging.getLogger(__name__)

# A worker that reads nothing for this long must not keep the job from others.
_STALL_S = 10.0
# How soon, and for how long, the helper checks whether the jobs that its worker has ended are finished.
_CHECK_PAUSE_S, _CHECK_FOR_S = 1.0, 5.0
# The pause between sweeps grows with the number of bodies, so a backlog costs each helper about one read a second.
_SWEEP_PAUSE_S, _SWEEP_PAUSE_PER_BODY_S = 60.0, 1.0
# A dead letter is not among these, because it can be replayed until retention removes its job.
_FINISHED = (JobState.SUCCEEDED, JobState.CANCELLED)


class Bodies:
    """Only the event loop uses it. It passes on one part at a time, so the helper never holds a whole body."""

    def __init__(self, parent: Parent, client: Client) -> None:
        self._parent = parent
        self._client = client
        self._fetching = asyncio.Lock()
        # By reference: the job's id, and the monotonic time until which it is checked.
        self._ended: dict[str, tuple[int, float]] = {}

    async def pass_on(self, lease: Lease, reference: str) -> Outcome | None:
        """Sends the body's parts to the worker. If that fails, the worker drops them, and the outcome is returned."""
        refusal: Outcome | None = RETURNED
        try:
            async with self._fetching:
                refusal = await self._send_parts(lease, large_values.keys_of(reference))
        except TimeoutError:
            logger.warning("the execution %d is returned, because the worker does not read its body", lease[0])
        except RaftschedError as error:
            refusal = Outcome(End.POSTPONED if error.retryable else End.RETRIED, f"the body cannot be read: {error}")
        except ValueError as error:
            refusal = Outcome(End.DEAD_LETTER, str(error))
        finally:
            if refusal is not None:
                self._parent.call("part", lease, None)
        return refusal

    async def _send_parts(self, lease: Lease, keys: Iterable[str]) -> Outcome | None:
        for key in keys:
            if (found := (await self._client.read_keys([key])).get(key)) is None:
                return Outcome(End.DEAD_LETTER, "the body was deleted when its job ended: send the task again")
            self._parent.call("part", lease, found.value)
            # The call is written in the loop's next turn.
            await asyncio.sleep(0)
            await asyncio.wait_for(self._parent.has_room.wait(), _STALL_S)
        return None

    def ended(self, reference: str, job_id: int) -> None:
        """Has the body deleted before the next sweep, if the outcome that is being reported finishes the job."""
        self._ended[reference] = job_id, time.monotonic() + _CHECK_FOR_S

    async def run(self) -> None:
        """Returns when the Celery worker has ended."""
        cleaning = asyncio.create_task(self._clean())
        try:
            awaited: list[asyncio.Future[Any]] = [cleaning, self._parent.ended]
            await asyncio.wait(awaited, return_when=asyncio.FIRST_COMPLETED)
            if cleaning.done():
                cleaning.result()
        finally:
            cleaning.cancel()

    async def _clean(self) -> None:
        sweep_at_s = 0.0
        while True:
            try:
                await self._check_ended()
                if time.monotonic() >= sweep_at_s:
                    sweep_at_s = time.monotonic() + _SWEEP_PAUSE_S
                    sweep_at_s += _SWEEP_PAUSE_PER_BODY_S * await sweep(self._client)
            except RaftschedError as error:
                # The session reports an outage already.
                level = logging.DEBUG if error.retryable else logging.WARNING
                logger.log(level, "the bodies of finished large messages stay until a later sweep: %s", error)
            await asyncio.sleep(_CHECK_PAUSE_S)

    async def _check_ended(self) -> None:
        for reference, (job_id, until_s) in list(self._ended.items()):
            del self._ended[reference]
            if not await _may_run(self._client, job_id):
                await _delete(self._client, reference)
            elif time.monotonic() < until_s:
                self._ended.setdefault(reference, (job_id, until_s))


async def sweep(client: Client) -> int:
    """Deletes the bodies whose jobs have finished, or were never created. Returns the number of the others."""
    kept = 0
    for reference, job_id in [member async for member in client.set_members(REGISTRY)]:
        if await (_may_run(client, int(job_id)) if job_id else _may_have_job(client, reference)):
            kept += 1
        else:
            await _delete(client, reference)
    return kept


async def _may_run(client: Client, job_id: int) -> bool:
    try:
        return (await client.get(job_id, linearizable=True)).state not in _FINISHED
    except JobNotFound:
        return False


async def _may_have_job(client: Client, reference: str) -> bool:
    """For a body whose sender has not recorded a job. It records the job that it finds, since a search is slow."""
    if await client.read_keys([sending_key(reference)]):
        return True
    for job in [job async for job in client.list(labels={LABEL: reference}, linearizable=True)]:
        if job.state not in _FINISHED:
            await client.write_keys([KeyWrite.join(REGISTRY, reference, b"%d" % job.id, keep=inf)])
            return True
    return False


async def _delete(client: Client, reference: str) -> None:
    last = [KeyWrite.delete(sending_key(reference)), KeyWrite.leave(REGISTRY, reference)]
    await client.write_keys([*large_values.deletes(reference), *last])
