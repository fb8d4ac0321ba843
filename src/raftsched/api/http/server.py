"""The HTTP server of one node: its paths, the checks that every request passes, and its startup and shutdown."""

import asyncio
import logging
import traceback
import uuid
from collections.abc import Callable
from functools import partial

from aiohttp import web
from aiohttp.typedefs import Handler

from raftsched.api.access.required_roles import METRICS, WHO_AM_I
from raftsched.api.calls.interceptor import access_log
from raftsched.api.core_gate import ENDS_STREAMS
from raftsched.api.http import cross_site
from raftsched.api.http.access import Access, summary_of
from raftsched.api.http.bodies import defer_continue
from raftsched.api.http.calls import LocalCalls
from raftsched.api.http.connection import Connection, connection_of
from raftsched.api.http.dashboard import Dashboard
from raftsched.api.http.listener import Listener
from raftsched.api.http.openapi.document import document_bytes
from raftsched.api.http.problems import Problem, problem_of_error
from raftsched.api.http.routes import method_not_allowed, path_not_found
from raftsched.api.http.transcoder import Transcoder
from raftsched.api.metrics.scrape import CONTENT_TYPE, Metrics
from raftsched.api.ports import Core
from raftsched.api.server import ApiServer
from raftsched.common import masking
from raftsched.model.errors import NodeDraining, NodeNotReady, NoQuorum, NotAMember, RaftschedError
from raftsched.node.config import NodeConfig
from raftsched.v1 import cluster_pb2

log = logging.getLogger(__name__)

# Paths with these prefixes, except /api/openapi.json, are subject to access control, and may not be called from pages
# other than the members' dashboards. The other paths serve no cluster data.
GUARDED = ("/api/", "/metrics")
# These paths skip the check of the Host header, because load balancers send arbitrary values.
PROBES = ("/healthz", "/readyz")
TLS_HANDSHAKE_S = 5.0
# The grace period for responses that are in flight when the server stops.
SHUTDOWN_GRACE_S = 0.5

_GRANTS = "/api/grants/"
_MEMBER_ORIGIN = web.RequestKey("member_origin", str)
_NOT_READY: dict[int, Callable[[], RaftschedError]] = {
    **ENDS_STREAMS,
    cluster_pb2.NODE_HEALTH_JOINING: lambda: NotAMember("This node is still catching up with the others; use another."),
    cluster_pb2.NODE_HEALTH_BEHIND: lambda: NodeNotReady("This node lags behind the leader; use another."),
}


class HttpServer:
    """The HTTP server. It runs on the event loop of the gRPC server whose services it calls."""

    def __init__(self, core: Core, grpc_server: ApiServer, config: NodeConfig, listener: Listener) -> None:
        self._core = core
        self._listener = listener
        self._access = Access(grpc_server.guard, config)
        self._transcoder = Transcoder(LocalCalls(grpc_server), grpc_server.gate, self._access)
        self._metrics = Metrics(core, grpc_server.interceptor.meters)
        self._runner = web.AppRunner(self._application(), handler_cancellation=True, shutdown_timeout=SHUTDOWN_GRACE_S)
        self._accepting: asyncio.Server | None = None
        self._draining = False

    def _application(self) -> web.Application:
        application = web.Application(middlewares=[self._handle])
        application.on_response_prepare.append(_add_headers)
        router = application.router
        Dashboard(self._core).add_routes(router)
        router.add_get("/healthz", self._alive)
        router.add_get("/readyz", self._ready)
        router.add_get("/metrics", self._scrape)
        router.add_get("/api/access", self._access_summary)
        router.add_get("/api/openapi.json", _openapi)
        router.add_route(
            "*",
            r"/api/{call:(?!access$|openapi\.json$)[\s\S]*}",
            self._transcoder.handle,
            expect_handler=defer_continue,
        )
        return application

    async def start(self) -> None:
        await self._runner.setup()
        assert self._runner.server is not None
        self._accepting = await asyncio.get_running_loop().create_server(
            partial(Connection, self._runner.server),
            sock=self._listener.socket,
            ssl=self._listener.tls,
            ssl_handshake_timeout=TLS_HANDSHAKE_S if self._listener.tls else None,
        )
        log.info("serving HTTP at %s", self._listener.url, extra={"url": self._listener.url})

    def drain(self) -> None:
        """Refuses new calls. Calls in flight continue, and probes are still served."""
        self._draining = True

    async def stop(self) -> None:
        if self._accepting is not None:
            self._accepting.close()
            await self._runner.cleanup()
        self._transcoder.close()

    @web.middleware
    async def _handle(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        connection_of(request).begin(request)
        try:
            return await self._admit(request, handler)
        except Problem as problem:
            # The traceback's frames reference the body in a cycle, which would keep it in memory until garbage
            # collection.
            traceback.clear_frames(problem.__traceback__)
            return _error_response(request, problem)
        except RaftschedError as error:
            return _error_response(request, problem_of_error(error))
        except web.HTTPNotFound:
            return _error_response(request, path_not_found())
        except web.HTTPMethodNotAllowed as error:
            return _error_response(request, method_not_allowed(sorted(error.allowed_methods)))
        except web.HTTPException:
            raise
        except Exception:
            error_id = uuid.uuid4().hex
            log.exception("unexpected error %s in %r", error_id, _logged_path(request), extra={"error_id": error_id})
            return problem_of_error(RaftschedError(f"Internal error {error_id}.")).response()

    async def _admit(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if request.path not in PROBES:
            cross_site.check_host(request, self._listener.names)
        if not request.path.startswith(GUARDED) or request.path == "/api/openapi.json":
            return await handler(request)
        if cross_site.is_from_another_site(request, self._listener.url):
            origin = request.headers.get("Origin")
            if origin is None or origin not in await cross_site.member_origins(self._core):
                raise Problem("CROSS_SITE_REQUEST", "Only pages that the cluster's own nodes serve may call this API.")
            request[_MEMBER_ORIGIN] = origin
            if request.method == "OPTIONS":
                return web.Response(status=204, headers=cross_site.PREFLIGHT_HEADERS)
        if self._draining:
            raise NodeDraining()
        return await handler(request)

    async def _alive(self, _request: web.Request) -> web.Response:
        return web.json_response({"status": "ALIVE"})

    async def _ready(self, _request: web.Request) -> web.Response:
        if (health := self._core.health) == cluster_pb2.NODE_HEALTH_SERVING:
            return web.json_response({"status": "SERVING"})
        return problem_of_error(_NOT_READY.get(health, NoQuorum)()).response()

    async def _scrape(self, request: web.Request) -> web.Response:
        await self._access.admit(METRICS, request)
        # Prometheus and compatible agents send this header. Such a client scrapes repeatedly, so the node remembers
        # which series it has seen, and reports each new series as 0 at first (see api/metrics/scrape.py).
        repeats = "X-Prometheus-Scrape-Timeout-Seconds" in request.headers
        scraper = (request.remote, request.headers.get("User-Agent"), request.query_string) if repeats else None
        return web.Response(body=await self._metrics.scrape(scraper), headers={"Content-Type": CONTENT_TYPE})

    async def _access_summary(self, request: web.Request) -> web.Response:
        return web.json_response(summary_of(await self._access.admit(WHO_AM_I, request)))


async def _openapi(_request: web.Request) -> web.Response:
    return web.Response(body=await asyncio.to_thread(document_bytes), content_type="application/json")


def _logged_path(request: web.Request) -> str:
    """Returns the path without secrets.

    A grant's name is always masked, because a caller may have sent the token instead of the name. The node could not
    recognize every token in the text: of those that it has not generated, it knows only the hashes.
    """
    return f"{_GRANTS}{masking.MASK}" if request.path.startswith(_GRANTS) else masking.mask(request.path)


def _error_response(request: web.Request, problem: Problem) -> web.Response:
    # The gRPC interceptor logs failed calls, but never sees a request that the HTTP port itself rejects with 401 or
    # 403. Those are therefore logged here at INFO, and all other errors only at DEBUG.
    level = logging.INFO if problem.status in (401, 403) else logging.DEBUG
    extra = {"peer": request.remote, "reason": problem.reason}
    access_log.log(level, "%s %.200r %d", request.method, _logged_path(request), problem.status, extra=extra)
    response = problem.response()
    if problem.status == 401:
        response.headers["WWW-Authenticate"] = 'Bearer realm="raftsched"'
    return response


async def _add_headers(request: web.Request, response: web.StreamResponse) -> None:
    response.headers.setdefault("Cache-Control", "no-store")
    response.headers.update({"X-Content-Type-Options": "nosniff", "Server": "raftsched"})
    if origin := request.get(_MEMBER_ORIGIN):
        response.headers.update(cross_site.cors_headers(origin))
