"""Moves the costly part of a very diverse batch out of its log entry, into InternProfiles commands before it.

New settings, such as a queue for each job, cost the core thread twenty times as much as the job itself. The batch's own
command is unchanged. So it stays atomic, and is merely slower if a sweep removes the profiles first.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.store.jobs import profile_rows


def profiles_of(command: command_pb2.Command) -> list[bytes]:
    """Returns the serialized profiles of the jobs that a command of any kind creates."""
    return (command.ensure.create if command.HasField("ensure") else command.create_jobs).profiles[:]


def interning_commands(profiles: list[bytes]) -> list[command_pb2.Command]:
    """Returns the commands to submit first. There are none if the profiles differ mainly in tenant and key."""
    most = limits.INTERNED_AT_ONCE
    if len({profile_rows.split(one)[0] for one in profiles}) <= most:
        return []
    parts = (profiles[start : start + most] for start in range(0, len(profiles), most))
    return [command_pb2.Command(intern_profiles=command_pb2.InternProfiles(profiles=part)) for part in parts]
