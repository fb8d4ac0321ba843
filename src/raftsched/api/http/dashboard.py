"""Serves the dashboard's static files from memory. They contain no cluster data, so they need no token."""

import hashlib
import html
import json
import posixpath
import re
from collections.abc import Mapping
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

from aiohttp import web

from raftsched.api.http.cross_site import member_origins
from raftsched.api.http.routes import ROUTES
from raftsched.api.ports import Core
from raftsched.model.job_settings import SETTINGS

DIRECTORY = Path(__file__).parents[2] / "dashboard"

# Later styles override earlier ones.
_STYLES = ("theme", "shell", "content", "controls", "charts", "log")
_CONTENT_TYPES = {".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
# The Content-Security-Policy. It requires Trusted Types but allows no Trusted Types policy, so the browser refuses to
# turn any string into markup or code.
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src {sources}; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
# Matches the origins that a Content-Security-Policy can list. It has no syntax for IPv6 addresses.
_SOURCE = re.compile(r"https?://[a-z0-9.-]+(:[0-9]+)?")

_IMPORT = re.compile(r'^import (\{(?:\s*\w+,)*\s*\w*\s*\}) from "(\.[^"]+)";', re.MULTILINE)
_EXPORT = re.compile(r"^export (?=(?:const|class|function|async function) (\w+))", re.MULTILINE)
_OTHER_FORM = re.compile(r"^(import|export)\b.*", re.MULTILINE)


class Dashboard:
    """The dashboard's routes.

    The files are read when the node starts, so that installing another release later cannot mix its dashboard with the
    running API.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._files = _files()
        names = " ".join(
            one.name + ":ms" * one.stored.endswith("_ms") for one in SETTINGS if one.topic and "." not in one.name
        )
        page = (DIRECTORY / "index.html").read_text(encoding="utf-8")
        calls = {f"{route.verb} {re.sub('=[^}]*', '', route.template)}": route.method.name for route in ROUTES}
        for name, content in {"job-settings": names, "call-names": json.dumps(calls)}.items():
            page = page.replace(f'name="{name}" content=""', f'name="{name}" content="{html.escape(content)}"')
        self._page = page

    def add_routes(self, router: web.UrlDispatcher) -> None:
        router.add_get("/", self._send_page)
        router.add_get("/dashboard/{name:.+}", self._send_file)

    async def _send_page(self, _request: web.Request) -> web.Response:
        sources = ["'self'", *sorted(filter(_SOURCE.fullmatch, await member_origins(self._core)))]
        headers = {"Content-Security-Policy": _POLICY.format(sources=" ".join(sources))}
        return web.Response(text=self._page, content_type="text/html", headers=headers)

    async def _send_file(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        if (body := self._files.get(name)) is None:
            raise web.HTTPNotFound
        etag = f'"{hashlib.sha256(body).hexdigest()[:16]}"'
        headers = {"ETag": etag, "Cache-Control": "no-cache"}
        if etag in request.headers.get("If-None-Match", ""):
            return web.Response(status=304, headers=headers)
        return web.Response(body=body, content_type=_CONTENT_TYPES[Path(name).suffix], charset="utf-8", headers=headers)


@cache
def _files() -> Mapping[str, bytes]:
    paths = sorted(path for path in DIRECTORY.rglob("*") if path.suffix in _CONTENT_TYPES)
    texts = {path.relative_to(DIRECTORY).as_posix(): path.read_text(encoding="utf-8") for path in paths}
    texts["all.js"] = join_modules({name: text for name, text in texts.items() if name.endswith(".js")})
    texts["all.css"] = "\n".join(texts[f"styles/{name}.css"] for name in _STYLES)
    return {name: text.encode() for name, text in texts.items()}


def join_modules(sources: Mapping[str, str]) -> str:
    """Bundles ES modules into one file, because some 90 requests to a busy node would delay the page.

    `sources` maps paths to source text. Each module becomes a function that returns its exports. This works for named
    imports without cycles, and for exported constants, functions and classes. Raises ValueError for an import cycle or
    any other form.
    """
    imports = {path: [_imported_path(path, line) for line in _IMPORT.finditer(text)] for path, text in sources.items()}
    parts = (_as_function(path, sources[path]) for path in TopologicalSorter(imports).static_order())
    return "\n".join(["const $modules = {};", *parts])


def _imported_path(path: str, line: re.Match[str]) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), line[2]))


def _as_function(path: str, text: str) -> str:
    body = _IMPORT.sub(
        lambda line: f'const {line[1]} = $modules["{_imported_path(path, line)}"];', _EXPORT.sub("", text)
    )
    if other := _OTHER_FORM.search(body):
        raise ValueError(f"{path} cannot be joined because of this line: {other[0]}")
    return f'$modules["{path}"] = (() => {{\n{body}\nreturn {{ {", ".join(_EXPORT.findall(text))} }};\n}})();\n'
