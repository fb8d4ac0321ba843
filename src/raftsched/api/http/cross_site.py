"""Keeps web pages of other sites out, which could otherwise use a visitor's browser to reach the port."""

from collections.abc import Collection
from ipaddress import ip_address
from urllib.parse import urlsplit

from aiohttp import web

from raftsched.api.http.problems import Problem
from raftsched.api.ports import Core
from raftsched.node.http_settings import is_loopback
from raftsched.raft.peer_connection import split_address

PREFLIGHT_HEADERS = {
    "Access-Control-Allow-Methods": "GET, POST, PUT, PATCH, DELETE",
    "Access-Control-Allow-Headers": (
        "Authorization, Content-Type, Idempotency-Key, If-Match, Last-Event-ID, Raftsched-Caller"
    ),
    "Access-Control-Max-Age": "600",
}


def check_host(request: web.Request, names: Collection[str]) -> None:
    """Refuses a name that anybody could point at this node (DNS rebinding). An IP address cannot be rebound."""
    host = _host_of("//" + request.headers.get("Host", "localhost"))
    if host == "localhost" or host in names:
        return
    try:
        ip_address(host)
    except ValueError:
        detail = f"This node does not answer to the name {host!r}. Add it with --http-host, or to hosts under [http]."
        raise Problem("HOST_NOT_ALLOWED", detail) from None


def is_from_another_site(request: web.Request, own_url: str) -> bool:
    """Browsers send Sec-Fetch-Site only to HTTPS and to loopback. Programs send neither header."""
    site, origin = request.headers.get("Sec-Fetch-Site"), request.headers.get("Origin")
    if site is not None:
        return site not in ("same-origin", "none")
    return origin not in (None, own_url, f"http://{request.host}", f"https://{request.host}")


async def member_origins(core: Core) -> set[str]:
    """The origins of the dashboards that the members serve."""
    origins = set()
    for peer in (await core.status()).peers:
        if not peer.http_url:
            continue
        if not is_loopback(_host_of(peer.http_url)):
            origins.add(peer.http_url)
        # The loopback address of another machine may belong to any program on the visitor's machine.
        elif is_loopback(split_address(peer.address)[0]):
            origins |= {peer.http_url, peer.http_url.replace("//127.0.0.1:", "//localhost:")}
    return origins


def cors_headers(origin: str) -> dict[str, str]:
    return {"Access-Control-Allow-Origin": origin, "Access-Control-Expose-Headers": "ETag, Link, Location, Retry-After"}


def _host_of(url: str) -> str:
    try:
        return (urlsplit(url).hostname or "").removesuffix(".")
    except ValueError:
        return ""
