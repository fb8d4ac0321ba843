"""Lists workflows, and the steps of one workflow in the order in which they were submitted."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from raftsched.model.errors import StoreCorrupt
from raftsched.state.queries.jobs import ListedJob, get_listed_job
from raftsched.state.queries.pages import PAGE_MAX_BYTES, Page
from raftsched.store import id_columns, keys
from raftsched.store.cursors import seek_before
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs.declarations import workflow_size


@dataclass(frozen=True, slots=True)
class NodeRecord:
    """A step, with the names of its upstreams. `job` is None if the job has been removed."""

    name: str
    job: ListedJob | None
    depends_on: Sequence[str]


def newest_workflows(view: View, before: int) -> Iterator[tuple[int, bytes | None]]:
    """Yields the workflow ids under `before`, newest first, each with its first remaining job's row or None."""
    cursor = view.cursor(view.tables.workflows)
    while seek_before(cursor, keys.pack_id(before)):
        before = keys.unpack_id(cursor.key()[: keys.ID_BYTES])
        end = keys.pack_id(before + (workflow_size(view, before) or 0))
        packed_job, job_row = next(job_table.scan(view, keys.pack_id(before)), (end, None))
        yield before, job_row if packed_job < end else None


def list_nodes(
    view: View, workflow: int, size: int, *, first: int, limit: int, max_bytes: int = PAGE_MAX_BYTES
) -> Page[NodeRecord, int]:
    """Returns a page of the workflow's steps from position `first` on. The page's `next` is a position too."""
    items: list[NodeRecord] = []
    size_bytes = 0
    for position in range(first, size):
        job = get_listed_job(view, workflow + position)
        upstreams = id_columns.unpack_ids(job.wait.upstreams) if job is not None and job.wait is not None else ()
        depends_on = [node_name(view, workflow, upstream - workflow) for upstream in upstreams]
        job_bytes = job.size_bytes + len(job.small_payload) if job is not None else 0
        node_bytes = 200 + job_bytes + sum(map(len, depends_on))
        if len(items) == limit or (items and size_bytes + node_bytes > max_bytes):
            return Page(items, position, len(items))
        items.append(NodeRecord(node_name(view, workflow, position), job, depends_on))
        size_bytes += node_bytes
    return Page(items, None, len(items))


def node_name(view: View, workflow: int, position: int) -> str:
    """Returns the name of the step at this position. Raises StoreCorrupt if there is none."""
    value = view.get(view.tables.workflows, keys.workflow_node(workflow, position))
    if value is None:
        raise StoreCorrupt(f"workflow {workflow} has no node {position}")
    return value.decode()
