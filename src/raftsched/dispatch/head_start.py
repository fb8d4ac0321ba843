"""Cuts the latency of a single job that is due at once, by proposing a Fire and a Lease right after its create.

The three commands then share one log entry, so the job starts after one quorum round trip instead of three. If the job
is not created or not due after all, the two extra commands are wasted but harmless, and the fire and lease loops start
the job when it is due. It runs on the core thread.
"""

from raftsched.dispatch.lease_loop import LeaseLoop
from raftsched.dispatch.ports import Clock, MachineViews, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Result
from raftsched.store import keys


class HeadStart:
    """Gives one job at a time a head start.

    Further creates get none while its Fire is in flight (`_in_flight`): when creates come that fast, it is cheaper to
    let the fire and lease loops batch them.
    """

    def __init__(self, machine: MachineViews, submit: Submit, clock: Clock, lease_loop: LeaseLoop) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._lease_loop = lease_loop
        self._in_flight = False

    def follow(self, command: command_pb2.Command) -> None:
        """Proposes the Fire and the Lease if `command` qualifies. Call it right after proposing a caller's command.

        It qualifies if it creates one due one-off without upstreams, in a queue with no ready execution, and a worker
        on this node could take the job.
        """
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
            # All shards are named, because the job's shard follows from its id, which is not assigned yet.
            fire = command_pb2.Fire(shards=range(keys.SHARDS), limit=1)
            self._submit(command_pb2.Command(fire=fire), 1, self._on_fired)
            lease()

    def _on_fired(self, _result: Result) -> None:
        self._in_flight = False
