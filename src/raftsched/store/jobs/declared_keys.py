"""Builds the keys of the `declared` table: declarations, workflow operations, and the indexes for retiring jobs.

A declaration is the record of a resource that `apply` manages by name. A workflow operation applies one action to each
step of a workflow. A retirement is the operation that waits for a replaced or pruned job to finish its work, and then
cancels it. The first byte of a key identifies the kind of row.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys
from raftsched.v1.apply_pb2 import RESOURCE_KIND_JOB

# (prefix, sequence number u64) -> the key of a declaration that no application owns, and whose one-off jobs have run
# and been deleted. It is kept so that declaring the same jobs again does not rerun them. The number of such
# declarations is bounded, and the oldest is evicted first.
REMEMBERED = b"R"
# (prefix, profile u32, job u64) -> the key of a retirement that waits for an execution of that job and profile.
AWAITED_EXECUTIONS = b"P"
# (prefix, declaration key, id of the job or workflow u64) -> empty. Exists while that job or workflow, which had the
# declared name, is retiring.
RETIRING = b"L"
# The prefix of all workflow operations, including retirements.
OPERATIONS = b"W"
# See `successors_of`.
SUCCESSORS = b"H"


def declaration(kind: int, namespace: str, name: str) -> bytes:
    """Returns the key of a declaration. The value is an internal.v1.Declaration."""
    return b"D" + bytes((kind,)) + keys.job_name(namespace, name)


def key_of(declared: command_pb2.Declaration) -> bytes:
    return declaration(declared.kind, declared.namespace, declared.name)


def owned_by(owner: str) -> bytes:
    """Returns the prefix of the rows that list the declarations which the application `owner` owns.

    Each row's key continues with a declaration key; its value is empty.
    """
    return b"O" + keys.digest_key((owner.encode(),))


def workflow_name(workflow: int) -> bytes:
    """Returns the key of a workflow's name. The row stays for as long as the workflow, even after a replacement.

    The value is an internal.v1.Declaration with only kind, namespace and name.
    """
    return b"N" + keys.pack_id(workflow)


def adopted(workflow: int) -> bytes:
    """Returns the key that records when an existing workflow without a name was given one.

    The value is (the highest job id in the cluster at that moment u64, the command's token u64). Job ids ascend, so the
    value shows which other workflows had the name earlier; see predecessors.py.
    """
    return b"G" + keys.pack_id(workflow)


def operations_of(first: int) -> bytes:
    """Returns the prefix of the operations on the job `first`, or on the workflow whose first job has that id."""
    return OPERATIONS + keys.pack_id(first)


def operation(first: int, token: int) -> bytes:
    """Returns the key of the operation that a command started. The value is an internal.v1.WorkflowOperation.

    `token` is the number that identifies the command by its position in the Raft log.
    """
    return operations_of(first) + keys.pack_id(token)


def unpack_operation(key: bytes) -> tuple[int, int]:
    """Returns the first job's id and the token from an operation's key."""
    return keys.unpack_pair(key.removeprefix(OPERATIONS))


def awaited_job(packed_job: bytes) -> bytes:
    """Returns the key under which a retirement waits for a job that may still start an execution.

    Such a job is paused, or has an overlap queue or a backfill. The value is the key of the retirement's operation.
    """
    return b"A" + packed_job


def successors_of(packed_job: bytes) -> bytes:
    """Returns the prefix of the rows that list the job's successors.

    These are the later jobs of the same name whose overlap policies count this job's executions as their own. Each
    row's key continues with a successor's key; its value is empty.
    """
    return SUCCESSORS + packed_job


def retired_steps(key: bytes) -> bytes:
    """Returns the prefix of the retired steps that had a job name. `key` is the declaration key for that name.

    A step may have a *job name*, unique in its namespace, besides its step name in the workflow. Each row's key
    continues with a step's packed job id, and its value is the RETIRING key of the step's workflow. The row stays for
    as long as the step.
    """
    return b"S" + key


def pruned(key: bytes) -> bytes:
    """Returns the key under which a pruned workflow can still be found by its declaration key.

    The value is the workflow's id. The row stays until the workflow is deleted or the name is used again.
    """
    return b"F" + key


def triggered(command: command_pb2.TriggerWorkflow) -> bytes:
    """Returns the key, in the `idempotency` table, of a workflow trigger's request id.

    The value is (workflow u64, scheduled_for_ms u64, ignore_overlap u64).
    """
    workflow = command.workflow
    parts = ("workflow", str(workflow.id), workflow.namespace, workflow.name, command.key)
    return keys.digest_key(part.encode() for part in parts)


def about(declaration_key: bytes) -> str:
    """Returns the `Once.about` of the requests that change the declared resource."""
    return f"ensure/{declaration_key.hex()}"


def about_job(namespace: str, name: str) -> str:
    return about(declaration(RESOURCE_KIND_JOB, namespace, name))
