"""Blocks cross-site requests and DNS rebinding, by which a web page could use its visitor's browser to call the API."""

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
    """Raises Problem (an HTTP error) if the Host header has a name outside `names`, which could be DNS rebinding.

    An IP address is always accepted, since it involves no DNS.
    """
    host = _host_of("//" + request.headers.get("Host", "localhost"))
    if host == "localhost" or host in names:
        return
    try:
        ip_address(host)
    except ValueError:
        detail = f"This node does not accept the host name {host!r}. Add it with --http-host, or to hosts under [http]."
        raise Problem("HOST_NOT_ALLOWED", detail) from None


def is_from_another_site(request: web.Request, own_url: str) -> bool:
    """Whether a browser has sent the request from a page of another origin.

    Browsers send Sec-Fetch-Site only to HTTPS and to loopback, so Origin is the fallback. Other clients send neither.
    """
    site, origin = request.headers.get("Sec-Fetch-Site"), request.headers.get("Origin")
    if site is not None:
        return site not in ("same-origin", "none")
    return origin not in (None, own_url, f"http://{request.host}", f"https://{request.host}")


async def member_origins(core: Core) -> set[str]:
    """Returns the origins of the cluster members' dashboards, which may call this node across origins."""
    origins = set()
    for peer in (await core.status()).peers:
        if not peer.http_url:
            continue
        if not is_loopback(_host_of(peer.http_url)):
            origins.add(peer.http_url)
        # A member's loopback URL is trusted only if its Raft address is loopback too, as in a development cluster on
        # one machine. Otherwise the browser is probably on another machine, where any local program could serve that
        # URL.
        elif is_loopback(split_address(peer.address)[0]):
            origins |= {peer.http_url, peer.http_url.replace("//127.0.0.1:", "//localhost:")}
    return origins


def cors_headers(origin: str) -> dict[str, str]:
    exposed = "ETag, Link, Location, Retry-After"
    return {"Access-Control-Allow-Origin": origin, "Access-Control-Expose-Headers": exposed}


def _host_of(url: str) -> str:
    try:
        return (urlsplit(url).hostname or "").removesuffix(".")
    except ValueError:
        return ""
