"""Encodes and validates the job keys of a create command. Writes nothing."""

from collections.abc import Sequence
from itertools import compress

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.rules.creation.checks import Profiles
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.job_keys.decision import Policy, Send
from raftsched.store.jobs import key_rows
from raftsched.v1 import job_pb2


def set_keys(create: command_pb2.CreateJobs, keys: Sequence[str], policies: Sequence[bytes]) -> None:
    """Stores each job's key and serialized policy in the command. Both are empty for a job without a key."""
    positions = {policy: position for position, policy in enumerate(dict.fromkeys(policies))}
    create.job_keys.keys.extend(keys)
    create.job_keys.policies.extend(map(command_pb2.KeyPolicy.FromString, positions))
    if len(positions) > 1:
        create.job_keys.positions.extend(map(positions.__getitem__, policies))


def checked_sends(command: command_pb2.CreateJobs, jobs: JobColumns, profiles: Profiles) -> Sequence[Send]:
    """Returns a Send for each job, or nothing if no job has a key. Raises InvalidField."""
    flags = [profile.has_key for profile in profiles]
    if not command.HasField("job_keys") and not any(flags):
        return ()
    texts, policies = command.job_keys.keys[:], [*map(_policy, command.job_keys.policies)]
    positions = command.job_keys.positions[:] or [0] * len(texts)
    if [*map(bool, texts)] != [*map(flags.__getitem__, jobs.profiles)]:
        raise InvalidField("must have a key for exactly the jobs whose profiles have has_key", field="job_keys.keys")
    if max(map(len, texts)) > limits.JOB_KEY_MAX_LENGTH:
        raise InvalidField(f"must each be at most {limits.JOB_KEY_MAX_LENGTH} characters", field="job_keys.keys")
    if len(positions) != len(texts) or max(positions) >= len(policies):
        raise InvalidField("must name one of the policies for each job", field="job_keys.positions")
    depends = any(profile.dependency_rule for profile in compress(profiles, flags))
    if depends or command.nodes or any(compress(jobs.names, texts)) or any(compress(jobs.schedules, texts)):
        raise InvalidField("are only for one-off jobs without a name, upstreams or a workflow", field="job_keys")
    if any(job.upstream_positions for job in command.jobs):
        raise InvalidField("cannot be in a request whose jobs depend on each other", field="job_keys")
    scopes = [key_rows.scope(profile.namespace, profile.handler) for profile in profiles]
    return [
        (key_rows.digest(scopes[at], text) if text else b"", text, policies[position])
        for at, text, position in zip(jobs.profiles, texts, positions, strict=True)
    ]


def _policy(asked: command_pb2.KeyPolicy) -> Policy:
    if asked.if_waiting > job_pb2.IF_WAITING_KEEP or asked.if_running > job_pb2.IF_RUNNING_REPLACE:
        raise InvalidField("has an unknown value of if_waiting or if_running", field="job_keys.policies")
    if not 0 <= asked.max_delay_ms <= limits.MAX_DELAY_MAX_MS:
        raise InvalidField(f"max_delay_ms must be 0–{limits.MAX_DELAY_MAX_MS:,}", field="job_keys.policies")
    return Policy(
        replaces=asked.if_waiting != job_pb2.IF_WAITING_KEEP,
        if_running=asked.if_running,
        max_delay_ms=asked.max_delay_ms if asked.HasField("max_delay_ms") else None,
        queues=frozenset(asked.queues),
    )
