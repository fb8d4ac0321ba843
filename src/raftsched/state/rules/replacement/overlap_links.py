"""Links a successor to its retiring predecessors, so that its overlap policy counts their executions.

The successor is the job that an `apply` has created to replace the predecessors, which are finishing their work. A link
is stored in both directions, and lasts until the retirement cancels the predecessor. `context.successors` caches which
jobs have a link. occurrences/predecessor_runs.py reads the links.
"""

from collections.abc import Iterable

from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import stopping_handlers
from raftsched.state.rules.occurrences import deferral
from raftsched.store import keys
from raftsched.store.jobs import declared_keys, predecessors
from raftsched.store.meta import meta_keys


def link(context: ApplyContext, packed_job: bytes, predecessor_keys: Iterable[bytes]) -> None:
    """Links a new job to retiring predecessors.

    The link is made under every overlap policy, because a later update may change the policy.
    """
    if found := sorted(predecessor_keys):
        context.writer.put_same(
            context.tables.declared, [declared_keys.successors_of(key) + packed_job for key in found], b""
        )
        _save(context, packed_job, sorted({*predecessors.predecessors_of(context.writer, packed_job), *found}))


def link_by_name(context: ApplyContext, namespace: str, name: str, packed_job: bytes) -> None:
    """Links a new job to the retiring jobs and workflow steps that had its name."""
    link(context, packed_job, map(keys.pack_id, predecessors.of_name(context.writer, namespace, name)))


def unlink(context: ApplyContext, predecessor: bytes, packed_job: bytes) -> None:
    stopping_handlers.pass_on(context, predecessor, packed_job)
    deferral.recheck(context, packed_job)
    context.writer.delete(context.tables.declared, declared_keys.successors_of(predecessor) + packed_job)
    _save(
        context,
        packed_job,
        [key for key in predecessors.predecessors_of(context.writer, packed_job) if key != predecessor],
    )


def _save(context: ApplyContext, packed_job: bytes, predecessor_keys: list[bytes]) -> None:
    if predecessor_keys:
        context.writer.put(context.tables.meta, meta_keys.META_SUCCESSOR + packed_job, b"".join(predecessor_keys))
        context.successors.add(packed_job)
    else:
        context.writer.delete(context.tables.meta, meta_keys.META_SUCCESSOR + packed_job)
        context.successors.discard(packed_job)
