"""Builds the paths for `Location` and `Link` headers as the client sees them, also behind a reverse proxy."""

from urllib.parse import quote

from aiohttp import web


def external_path(request: web.Request, path: str) -> str:
    """Prepends the prefixes in X-Forwarded-Prefix to the path. Each proxy of a chain may have added one."""
    stated = "/".join(request.headers.getall("X-Forwarded-Prefix", ())).replace(",", "/")
    # The header is untrusted. A path that starts with "//" or "/\" would point to another host, so empty segments are
    # dropped and backslashes are escaped.
    segments = filter(None, map(str.strip, stated.split("/")))
    return "".join("/" + quote(one, safe="%:@!$&'()*+=", errors="replace") for one in segments) + path


def next_page(request: web.Request, cursor: str) -> str:
    return external_path(request, request.rel_url.update_query(cursor=cursor).raw_path_qs)
