"""Decides which commands may overtake others on their way into the log."""

from raftsched.internal.v1.command_pb2 import Command, KeyPolicy
from raftsched.raft.command_queue import Urgency
from raftsched.v1.job_pb2 import IF_RUNNING_REPLACE, IF_RUNNING_SKIP


def urgency_of(command: Command) -> Urgency:
    """A sender waits for a single create, whereas batches may arrive faster than a slow node applies them."""
    match command.WhichOneof("op"):
        case "create_many" if not command.create_many.follows_reports:
            return Urgency.URGENT
        case "create_jobs" | "intern_profiles":
            return Urgency.BULK
        case "change_schedules":
            is_batch = len(command.change_schedules.edits) > len(command.change_schedules.requests)
            return Urgency.BULK if is_batch else Urgency.URGENT
    return Urgency.ORDINARY


def depends_on_reports(command: Command) -> bool:
    """Whether a CreateMany must not overtake an Ack, because it would take that finished run for a running one."""
    policies = map(KeyPolicy.FromString, {one.key_policy for one in command.create_many.requests[:]})
    return any(policy.if_running in (IF_RUNNING_SKIP, IF_RUNNING_REPLACE) for policy in policies)
