"""Pages through the combined history of all jobs or workflows that have had one name.

When `raftsched apply` replaces a job, the new job takes its name, and the old job becomes a *predecessor*. A list by
name, such as ListOccurrences, then concatenates the lists of the current job and its predecessors. The page token is
"ID.TOKEN": the id of the job that the list has reached, and the token within that job's own list. Workflows are handled
in the same way.
"""

import re
from collections.abc import Callable, Collection, Iterable
from typing import TypeVar

from google.protobuf.message import Message

from raftsched.api.search.paging import PagedRequest, page_size
from raftsched.state.queries.jobs import DEFAULT_NAME, get_job, jobs_of_name
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.store.environment import View

Item = TypeVar("Item", bound=Message)
_TOKEN = re.compile(r"([1-9][0-9]{0,17})\.(.*)")


def jobs_to_page(view: View, request: PagedRequest, namespace: str, name: str) -> set[int]:
    """Returns the ids of the name's current job and predecessors.

    The job at which the previous page stopped is included even if it has lost the name since.
    """
    begun = get_job(view, int(token[1])) if (token := _TOKEN.fullmatch(request.page_token)) else None
    stays = {begun.id} if begun and begun.profile.namespace == (namespace or DEFAULT_NAME) else set()
    return jobs_of_name(view, namespace, name) | stays


def page_across(
    request: PagedRequest,
    newest: int,
    ids: Collection[int],
    read: Callable[[int], tuple[Iterable[Item], str]],
    *,
    oldest_first: bool = False,
) -> tuple[Iterable[Item], str]:
    """Returns one page of the concatenated lists of the jobs or workflows `ids`, and the next page token.

    `read` returns the items and the next token for one id. It takes the page size and token from `request`, which this
    function modifies before each call. If `ids` is empty, only the list of `newest` is read. Raises InvalidField.
    """
    token = _TOKEN.fullmatch(request.page_token)
    if not ids or (request.page_token and not token):
        return read(newest)
    left, limit = sorted(ids, reverse=not oldest_first), page_size(request.page_size)
    if token:
        begun = int(token[1])
        left = [one for one in left if (one >= begun if oldest_first else one <= begun)]
        request.page_token = token[2] if begun in left else ""
    items: list[Item] = []
    for current in left:
        if len(items) >= limit or sum(item.ByteSize() for item in items) > PAGE_MAX_BYTES // 2:
            return items, f"{current}."
        request.page_size = limit - len(items)
        found, following = read(current)
        items += found
        if following:
            return items, f"{current}.{following}"
        request.page_token = ""
    return items, ""
