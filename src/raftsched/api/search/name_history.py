"""Joins the lists of a name's holders into one list. A page token then begins with the id of its holder."""

import re
from collections.abc import Callable, Collection, Iterable
from typing import TypeVar

from google.protobuf.message import Message

from raftsched.api.search.paging import PagedRequest, page_size
from raftsched.model import levels
from raftsched.state.queries.jobs import DEFAULT_NAME, get_job, jobs_of_name
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.store.environment import View, level_of

Item = TypeVar("Item", bound=Message)
_TOKEN = re.compile(r"([1-9][0-9]{0,17})\.(.*)")


def jobs_to_page(view: View, request: PagedRequest, namespace: str, name: str) -> set[int]:
    """The jobs of a name. The job of the last page stays among them, even if it has lost the name since."""
    if level_of(view) < levels.LEVEL_3:
        return set()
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
    """Returns a page's items and the next token. Without `ids`, the list is that of `newest`. Raises InvalidField.

    `read` gives both for one holder, by the request's page size and token, which are set anew for each holder.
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
