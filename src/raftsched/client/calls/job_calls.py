"""Client methods that read and change registered jobs."""

from datetime import datetime
from functools import partial
from typing import Any

from raftsched.client.attempt import current
from raftsched.client.calls.part import Change, ClientPart
from raftsched.client.messages import convert
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import build, set_time, within
from raftsched.client.messages.names import change_job, key_fields
from raftsched.client.messages.payloads import encode_payload
from raftsched.client.messages.updates import job_changes, send_update
from raftsched.client.transport.stubs import Method, Response
from raftsched.client.types.values import Job, Triggered
from raftsched.v1 import job_pb2


class JobCalls(ClientPart):
    """The job methods of Client."""

    async def get(self, job_id: int | str, *, linearizable: bool = False) -> Job:
        """Returns the job with this id or name. Raises JobNotFound."""
        request = build(job_pb2.GetJobRequest, **key_fields(job_id, self.namespace), read=self._read(linearizable))
        response = await self._call(lambda stubs: stubs.jobs.GetJob, request)
        return convert.job_value(response.job)

    async def get_by_name(self, name: str, *, namespace: str = "", linearizable: bool = False) -> Job:
        """Returns the newest job with this name. Raises JobNotFound."""
        request = build(
            job_pb2.GetJobRequest,
            name=build(job_pb2.JobName, namespace=namespace or self.namespace, name=name),
            read=self._read(linearizable),
        )
        response = await self._call(lambda stubs: stubs.jobs.GetJob, request)
        return convert.job_value(response.job)

    async def cancel(self, job_id: int | str, *, request_id: str | None = None) -> Job:
        """Cancels the job and returns it. Safe to repeat.

        Raises JobRunning while one of its executions is running, JobFinished if nothing is left to cancel, and
        JobNotFound.

        The call checks the job's newest 1,000 executions, so it accepts a COMPLETED job that has more. Older executions
        never start, and are cancelled in the background. One that a worker already has may finish, but is not retried.
        """
        request = build(job_pb2.CancelJobRequest, request_id=self._request_id(request_id))
        response = await self._change_job(job_id, lambda stubs: stubs.jobs.CancelJob, request)
        return convert.job_value(response.job)

    async def cancel_by_key(
        self, handler: str, key: str, *, namespace: str = "", tenant: str = "", request_id: str | None = None
    ) -> tuple[int, ...]:
        """Cancels the waiting and the running job of a job key, and returns their ids: none, one or two.

        A running handler is asked to stop, and the call does not wait for that. A repeat with the same `request_id`
        returns the same ids, and spares newer jobs of the key. With a `tenant`, the jobs of other tenants are spared.
        """
        request = build(
            job_pb2.CancelJobsByKeyRequest,
            namespace=namespace or self.namespace,
            handler=handler,
            key=key,
            tenant=tenant,
            request_id=self._request_id(request_id),
        )
        return tuple((await self._mutate(lambda stubs: stubs.jobs.CancelJobsByKey, request)).job_ids)

    async def pause(self, job_id: int | str, note: str = "", *, request_id: str | None = None) -> Job:
        """Stops the job from firing until it is resumed. Executions in progress continue.

        Safe to repeat; a new note replaces the old note. Raises JobStateForbids if the job will not run again, and
        JobNotFound.
        """
        request = build(job_pb2.PauseJobRequest, note=note, request_id=self._request_id(request_id))
        response = await self._change_job(job_id, lambda stubs: stubs.jobs.PauseJob, request)
        return convert.job_value(response.job)

    async def resume(self, job_id: int | str, *, request_id: str | None = None) -> Job:
        """Resumes a paused job. Its catch-up policy decides which missed occurrences run.

        A job that is not paused stays as it is. Raises JobStateForbids if the job will not run again, and JobNotFound.
        """
        request = build(job_pb2.ResumeJobRequest, request_id=self._request_id(request_id))
        response = await self._change_job(job_id, lambda stubs: stubs.jobs.ResumeJob, request)
        return convert.job_value(response.job)

    async def delete(self, job_id: int | str, *, request_id: str | None = None) -> None:
        """Deletes the job with its history and descendants, and frees its name immediately. Safe to repeat.

        Raises JobStateForbids while one of its executions is leased or running, and JobNotFound.
        """
        request = build(job_pb2.DeleteJobRequest, request_id=self._request_id(request_id))
        await self._change_job(job_id, lambda stubs: stubs.jobs.DeleteJob, request)

    async def update(
        self, job_id: int | str, /, *, etag: str = "", request_id: str | None = None, **changes: Any
    ) -> Job:
        """Changes the given settings, which are named as in JobSpec, and keeps all others.

        * A new `cron` keeps the time zone, calendars, exclusions, start and end.
        * `retry` and `retention` also take a mapping of the fields to change: `retry={"max_attempts": 10}`.
        * Passing JobSpec's default value, such as `end=None`, resets a setting.
        * A tick that is already due fires once under the old settings. Executions in progress keep the old settings.

        With the `etag` of a Job that was read earlier, the call raises EtagMismatch if the job has changed since. It
        also raises InvalidField, NameTaken, JobStateForbids and JobNotFound.

        Only the job's newest 1,000 executions keep the old payload. An older one makes its next attempt with the new
        payload. `cron` replaces only the first of several expressions; the others are in `more_crons`.
        """
        with within("job"):
            job, names = job_changes(changes)
        request = build(job_pb2.UpdateJobRequest, job=job, etag=etag, request_id=self._request_id(request_id))
        request.update_mask.paths.extend(names)
        return convert.job_value(await change_job(self, job_id, partial(send_update, self), request, "job.id"))

    async def reschedule(self, job_id: int | str, run_at: datetime, *, request_id: str | None = None) -> Job:
        """Moves a one-off job that has not fired yet to another time. Raises JobStateForbids and JobNotFound."""
        request = build(job_pb2.RescheduleJobRequest, request_id=self._request_id(request_id))
        set_time(request.run_at, run_at, "run_at")
        response = await self._change_job(job_id, lambda stubs: stubs.jobs.RescheduleJob, request)
        return convert.job_value(response.job)

    async def trigger(
        self,
        job_id: int | str,
        *,
        payload: Any = None,
        ignore_overlap: bool = False,
        refuse_overlap: bool = False,
        request_id: str | None = None,
        content_type: str = "",
    ) -> Triggered:
        """Runs a job now, outside its schedule.

        One `request_id` starts one execution, however often it is sent. Raises JobStateForbids for a job that is
        cancelled or has upstreams, and JobNotFound.

        Args:
            payload: Replaces the job's payload for this execution, encoded as in JobSpec.
            ignore_overlap: Starts the run even if the overlap policy forbids it. By default such a run is recorded as
                skipped.
            refuse_overlap: Raises OverlapRefused if the overlap policy forbids the run.
            content_type: The media type of `payload`. Default: the job's content type if it suits the payload, and
                otherwise the type derived from the payload.
        """
        request = build(
            job_pb2.TriggerJobRequest,
            ignore_overlap=ignore_overlap,
            refuse_overlap=refuse_overlap,
            content_type=content_type,
            request_id=self._request_id(request_id),
        )
        if payload is not None:
            request.payload, request.derived_content_type = encode_payload(payload)
        current.note_send(f"a run of the job {job_id}", request_id)
        response = await self._change_job(job_id, lambda stubs: stubs.jobs.TriggerJob, request)
        return from_message(Triggered, response)

    async def _change_job(self, job: int | str, method: Method[Change, Response], request: Change) -> Response:
        return await change_job(self, job, partial(self._mutate, method), request)
