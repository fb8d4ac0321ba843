"""Spells the paths in `Location` and `Link` as the caller sees them, who may be on the far side of a proxy."""

from urllib.parse import quote

from aiohttp import web


def external_path(request: web.Request, path: str) -> str:
    """Puts the sub-paths of X-Forwarded-Prefix before the path. Each proxy of a chain may have added one."""
    stated = "/".join(request.headers.getall("X-Forwarded-Prefix", ())).replace(",", "/")
    # Without empty segments and backslashes, the result cannot name another host.
    segments = filter(None, map(str.strip, stated.split("/")))
    return "".join("/" + quote(one, safe="%:@!$&'()*+=", errors="replace") for one in segments) + path


def next_page(request: web.Request, cursor: str) -> str:
    return external_path(request, request.rel_url.update_query(cursor=cursor).raw_path_qs)
