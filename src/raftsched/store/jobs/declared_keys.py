"""The keys of the table `declared`: resources that are kept by name, their owners, and walks over workflows."""

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys

# (prefix, number u64) -> the key of a declaration whose jobs have run and are gone, oldest first.
REMEMBERED = b"R"
# (prefix, profile u32, job u64) -> the key of a walk that waits for an execution of that job and profile to end.
AWAITED_EXECUTIONS = b"P"
# (prefix, the key of a declaration, first job u64) -> empty, while these jobs are drained. From level 3 on.
RETIRING = b"L"
# The prefix of all walks.
OPERATIONS = b"W"


def declaration(kind: int, namespace: str, name: str) -> bytes:
    """-> internal.v1.Declaration."""
    return b"D" + bytes((kind,)) + keys.job_name(namespace, name)


def key_of(declared: command_pb2.Declaration) -> bytes:
    return declaration(declared.kind, declared.namespace, declared.name)


def owned_by(owner: str) -> bytes:
    """Followed by the key of a declaration -> empty."""
    return b"O" + keys.digest_key((owner.encode(),))


def workflow_name(workflow: int) -> bytes:
    """-> internal.v1.Declaration with only kind, namespace and name. The row stays as long as the workflow."""
    return b"N" + keys.pack_id(workflow)


def adopted(workflow: int) -> bytes:
    """-> (the newest job u64, token u64) at the time when the workflow got its name. From level 3 on."""
    return b"G" + keys.pack_id(workflow)


def operations_of(first: int) -> bytes:
    """The prefix of the walks over the jobs from this id on."""
    return OPERATIONS + keys.pack_id(first)


def operation(first: int, token: int) -> bytes:
    """-> internal.v1.Walk."""
    return operations_of(first) + keys.pack_id(token)


def unpack_operation(key: bytes) -> tuple[int, int]:
    """The first job and the token."""
    return keys.unpack_pair(key.removeprefix(OPERATIONS))


def awaited_job(job_key: bytes) -> bytes:
    """-> the key of a drain that waits for the end of this job's pause or backfill. From level 3 on."""
    return b"A" + job_key


def successors_of(job_key: bytes) -> bytes:
    """Followed by the key of a job that counts this job's runs -> empty. From level 3 on."""
    return b"H" + job_key


def retired_steps(key: bytes) -> bytes:
    """`key` is that of a job's declaration. From level 3 on.

    Followed by the key of a replaced or pruned step of that name -> the DRAINING key of its workflow. The row stays as
    long as the step.
    """
    return b"S" + key


def pruned(key: bytes) -> bytes:
    """-> the id of the workflow that had this declaration until a prune, while it exists. From level 3 on."""
    return b"F" + key


def triggered(command: command_pb2.TriggerWorkflow) -> bytes:
    """A key of `idempotency` -> (workflow u64, scheduled_for_ms u64, ignore_overlap u64)."""
    workflow = command.workflow
    parts = ("workflow", str(workflow.id), workflow.namespace, workflow.name, command.key)
    return keys.digest_key(part.encode() for part in parts)
