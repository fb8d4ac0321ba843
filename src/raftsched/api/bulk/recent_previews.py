"""Remembers this node's recent previews of bulk actions, for clients that were written for release 0.2.0.

A bulk action changes every job or execution that matches a filter, and its preview counts the matches. A bulk cancel of
executions also covers *due jobs*: matching jobs that are due but have not fired yet. A preview returns `newest_id`, the
highest id at that time, and `due_jobs`, which selects the jobs that were due. Passing both to the action limits it to
what the preview counted.

Older clients pass only `newest_id`, so the service looks up `due_jobs` here. If the preview is unknown to this node,
the action leaves all due jobs alone, because it cannot distinguish the counted ones from later ones.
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
    """A bounded list of previews. A fingerprint is a hash of an action's kind and filter."""

    def __init__(self) -> None:
        self._newest_first: deque[_Preview] = deque(maxlen=MAX_PREVIEWS)

    def note(self, fingerprint: bytes, page: bulk_pb2.PreviewBulkActionResponse, *, is_first: bool) -> None:
        """Records a page of a preview. A later page adds its count to the preview that the first page recorded."""
        if is_first:
            due_jobs = page.due_jobs if page.HasField("due_jobs") else None
            self._newest_first.appendleft(_Preview(fingerprint, page.newest_id, due_jobs, page.count))
        elif found := self._alike(fingerprint, page.newest_id):
            found[0].count += page.count

    def due_jobs(self, fingerprint: bytes, action: bulk_pb2.BulkAction) -> bulk_pb2.DueJobs | None:
        """Returns the due jobs of the preview that `action` is based on, or None if it is unknown or had none.

        Several previews can have the same `newest_id` if nothing fired between them. This prefers one whose count
        equals `action.expected`, in which the client passes its preview's count. Otherwise it takes the newest.
        """
        alike = self._alike(fingerprint, action.newest_id)
        found = [one for one in alike if one.count == action.expected] or alike
        return found[0].due_jobs if found else None

    def _alike(self, fingerprint: bytes, newest_id: int) -> list[_Preview]:
        return [one for one in self._newest_first if (one.fingerprint, one.newest_id) == (fingerprint, newest_id)]
