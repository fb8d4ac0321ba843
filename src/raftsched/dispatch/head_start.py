"""Sends a Fire and a Lease right behind the create of a lone job that is due at once. Runs on the core thread.

The three commands then share a log entry, and the job starts after one round to the quorum instead of three. A wrong
guess costs two commands that find nothing: the pumps still see to the job.
"""

from raftsched.dispatch.lease_loop import LeaseLoop
from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Result
from raftsched.store import keys


class HeadStart:
    """One job at a time gets it. While creates overlap, the pumps' batches are cheaper."""

    def __init__(self, machine: MachineViews, submit: Submit, clock: Clock, lease_loop: LeaseLoop) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._lease_loop = lease_loop
        self._in_flight = False

    def follow(self, command: command_pb2.Command) -> None:
        """Call with a caller's command that has just been proposed."""
        create = command.create_jobs
        if self._in_flight or len(create.jobs) != 1:
            return
        job = create.jobs[0]
        if job.schedule or job.upstreams or job.due_ms > self._clock.wall_ms():
            return
        profile = command_pb2.Profile.FromString(create.profiles[job.profile])
        if self._machine.ready_by_queue.get(profile.queue):
            return
        if lease := self._lease_loop.lease_for(profile.queue, profile.handler, profile.namespace):
            self._in_flight = True
            # The job's shard follows from its id, which is not known yet.
            fire = command_pb2.Fire(shards=range(keys.SHARDS), limit=1)
            self._submit(command_pb2.Command(fire=fire), 1, self._on_fired)
            lease()

    def _on_fired(self, _result: Result) -> None:
        self._in_flight = False
