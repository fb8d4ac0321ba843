"""The due jobs of this node's last previews, for callers that pass a preview's `newest_id` without its `due_jobs`.

Programs written for 0.2.0 do so. An action whose preview is unknown here spares the due jobs: nothing else tells them
from the jobs that came after the count.
"""

from collections import deque
from dataclasses import dataclass

from raftsched.v1 import bulk_pb2

MAX_PREVIEWS = 1_000


@dataclass(slots=True)
class _Preview:
    fingerprint: bytes
    newest_id: int
    due_jobs: bulk_pb2.DueJobs | None
    count: int


class RecentPreviews:
    """A fingerprint stands for an action's kind and filter."""

    def __init__(self) -> None:
        self._newest_first: deque[_Preview] = deque(maxlen=MAX_PREVIEWS)

    def note(self, fingerprint: bytes, page: bulk_pb2.PreviewBulkActionResponse, *, is_first: bool) -> None:
        if is_first:
            due_jobs = page.due_jobs if page.HasField("due_jobs") else None
            self._newest_first.appendleft(_Preview(fingerprint, page.newest_id, due_jobs, page.count))
        elif found := self._alike(fingerprint, page.newest_id):
            found[0].count += page.count

    def due_jobs(self, fingerprint: bytes, action: bulk_pb2.BulkAction) -> bulk_pb2.DueJobs | None:
        """Previews share their `newest_id` while nothing fires. The count then decides, or else the last wins."""
        alike = self._alike(fingerprint, action.newest_id)
        found = [one for one in alike if one.count == action.expected] or alike
        return found[0].due_jobs if found else None

    def _alike(self, fingerprint: bytes, newest_id: int) -> list[_Preview]:
        return [one for one in self._newest_first if (one.fingerprint, one.newest_id) == (fingerprint, newest_id)]
