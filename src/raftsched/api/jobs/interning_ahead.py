"""Stores the profiles (job settings) of a batch of new jobs in advance, if the batch has many distinct ones.

Storing new settings, as when each job has its own queue, costs the core thread twenty times as much as storing the job.
InternProfiles commands spread that work over earlier log entries. The command that creates the jobs is unchanged, so it
stays atomic, and is merely slower if a sweep removes the profiles first.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.store.jobs import profile_rows


def profiles_of(command: command_pb2.Command) -> list[bytes]:
    """Returns the serialized profiles of the jobs that a command of any kind creates."""
    if command.HasField("change_schedules"):
        return command.change_schedules.jobs.profiles[:]
    return (command.ensure.create if command.HasField("ensure") else command.create_jobs).profiles[:]


def interning_commands(profiles: list[bytes]) -> list[command_pb2.Command]:
    """Returns the commands to submit first; none if the profiles differ mainly in tenant and concurrency key."""
    most = limits.INTERNED_AT_ONCE
    if len({profile_rows.split(one)[0] for one in profiles}) <= most:
        return []
    parts = (profiles[start : start + most] for start in range(0, len(profiles), most))
    return [command_pb2.Command(intern_profiles=command_pb2.InternProfiles(profiles=part)) for part in parts]
