"""Tokens, TLS, host names, and pages of other sites."""

import re
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from raftsched.api.http.cross_site import member_origins
from raftsched.api.http.routes import ROUTES
from raftsched.dispatch.cluster_view import ClusterView, PeerView
from raftsched.node.config import TlsFiles
from tests.unit.api.http.support import NIGHTLY, Http, serving_http
from tests.unit.api.support import Api
from tests.unit.raft.callers import make_certificate

TOKENS = {"read_token": "r" * 16, "write_token": "w" * 16}
READER, WRITER = ({"authorization": f"Bearer {token}"} for token in TOKENS.values())


async def test_every_route_needs_a_token_and_every_change_the_write_token(api: Api) -> None:
    async with serving_http(api, **TOKENS) as http:
        for route in ROUTES:
            line = f"{route.verb} {re.sub('{.*?}', '1', route.path)}?no_such_parameter=1"
            assert (await http.send(line)).refusal == (401, "UNAUTHENTICATED")
            reading = "Get|List|Preview|Compare|CheckSchedules|Explain|Watch|Wait|Receive|Who"
            only_reads = bool(re.match(reading, route.method.name))
            only_reads &= route.method.name not in ("ListGrants", "ListRefusals")
            assert (await http.send(line, **READER)).status == (400 if only_reads else 403), line
            assert (await http.send(line, **WRITER)).status == 400


async def test_a_token_must_match_exactly(api: Api) -> None:
    async with serving_http(api, read_token=TOKENS["read_token"]) as http:
        assert await http.ok("GET /api/access", **READER) == {"role": "read", "tokens": True}
        for wrong in ("Bearer", "Bearer r", "Bearer ü", "Basic " + "r" * 16):
            for path in ("/api/access", "/%61pi/access", "/metrics"):
                response = await http.send(f"GET {path}", authorization=wrong)
                assert (response.status, response.headers["WWW-Authenticate"]) == (401, 'Bearer realm="raftsched"')
        await http.ok("GET /readyz")


async def test_the_audit_names_the_token_and_the_stated_caller(api: Api) -> None:
    async with serving_http(api, **TOKENS) as http:
        await http.ok("POST /api/jobs", NIGHTLY, raftsched_caller="Zoë%20B", **WRITER)
        (record,) = (await http.ok("GET /api/audit?job_id=1", **READER))["items"]
    expected = {"name": "write", "proof": "TOKEN", "stated_name": "Zoë B", "address": "127.0.0.1"}
    assert record["caller"] == expected


async def test_the_port_is_no_way_around_client_certificates(api: Api) -> None:
    tls = TlsFiles(Path("node.pem"), Path("node.key"), Path("authority.pem"))
    async with serving_http(api, tls=tls) as http:
        assert (await http.send("GET /api/jobs")).refusal == (403, "PERMISSION_DENIED")
        await http.ok("GET /readyz")
    for settings in (TOKENS, {"insecure": True}):
        async with serving_http(api, tls=tls, **settings) as http:
            await http.ok("GET /api/jobs", **READER)


@pytest.mark.suite("long")
async def test_https_is_served_with_a_certificate(api: Api, tmp_path: Path) -> None:
    directory = make_certificate(tmp_path / "node", "IP:127.0.0.1")
    trust = ssl.create_default_context(cafile=directory / "certificate.pem")
    async with (
        serving_http(api, certificate=directory / "certificate.pem", key=directory / "key.pem") as http,
        http.session.get(f"{http.url}/api/jobs", ssl=trust) as response,
    ):
        assert (response.url.scheme, (await response.json())["items"]) == ("https", [])


async def test_only_known_host_names_and_ip_addresses_are_served(api: Api) -> None:
    async with serving_http(api, hosts=("Jobs.example",)) as http:
        for host in ("localhost:9", "192.0.2.7:8100", "[::1]:8100", "JOBS.example.:443"):
            await http.ok("GET /api/jobs", host=host)
        for host in ("other.example", "localhost.other.example", "127.0.0.1.other.example"):
            assert (await http.send("GET /api/jobs", host=host)).refusal == (403, "HOST_NOT_ALLOWED")
            await http.ok("GET /healthz", host=host)


@pytest.mark.parametrize(
    "headers",
    [
        {"origin": "http://other.example"},
        {"origin": "null"},
        {"origin": "http://127.0.0.1:1"},
        {"origin": "http://127.0.0.1:1", "sec_fetch_site": "same-site"},
        {"sec_fetch_site": "cross-site"},
    ],
)
async def test_a_page_of_another_site_gets_nothing(http: Http, headers: dict[str, str]) -> None:
    for line in ("POST /api/jobs", "OPTIONS /api/jobs", "GET /api/backup"):
        response = await http.send(line, NIGHTLY, **headers)
        assert response.refusal == (403, "CROSS_SITE_REQUEST")
        assert "Access-Control-Allow-Origin" not in response.headers
    assert http.core.submitted == 0


async def test_the_dashboard_may_make_changes_also_through_a_proxy(http: Http) -> None:
    await http.ok("POST /api/jobs", NIGHTLY, origin=http.url)
    await http.ok("POST /api/jobs", NIGHTLY, origin="https://proxy.example", sec_fetch_site="same-origin")


async def test_a_remote_members_loopback_url_is_not_a_trusted_origin(
    http: Http, monkeypatch: pytest.MonkeyPatch
) -> None:
    peers = (
        PeerView(1, "127.0.0.1:7101", True, 0, http_url="http://127.0.0.1:8101"),
        PeerView(2, "two.example:7100", True, 0, http_url="http://127.0.0.1:8100"),
        PeerView(3, "three.example:7100", False, 0, http_url="https://three.example"),
        PeerView(4, "four.example:7100", True, 0),
    )
    known = replace(await http.core.status(), peers=peers)

    async def status() -> ClusterView:
        return known

    monkeypatch.setattr(http.core, "status", status)
    assert await member_origins(http.core) == {
        "http://127.0.0.1:8101",
        "http://localhost:8101",
        "https://three.example",
    }
