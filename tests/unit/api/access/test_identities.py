"""Property tests for the code that parses tokens and headers of unauthenticated callers."""

from ipaddress import ip_network
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.api.access.guard import MAX_REFUSALS, RefusalLog
from raftsched.api.access.identities import Identity, bearer_token, identify
from raftsched.api.calls.callers import CALLER_KEY, NAME_MAX_BYTES, PERSON_PROPERTY
from raftsched.internal.v1.grants_pb2 import PutGrant
from raftsched.model.grants import token_hash
from raftsched.node.auth_settings import AuthSettings
from raftsched.state.memory.access import AccessState
from raftsched.v1 import access_pb2, audit_pb2

TOKEN = "rst_" + "5e" * 32
BOOK = AccessState(
    access_pb2.ACCESS_MODE_ENFORCE,
    {
        "api": PutGrant(grant={"name": "api", "kind": "GRANT_KIND_TOKEN"}, token_sha256=token_hash(TOKEN)),
        "an?n": PutGrant(grant={"name": "an?n", "kind": "GRANT_KIND_PERSON"}),
        "CN=shop": PutGrant(grant={"name": "CN=shop", "kind": "GRANT_KIND_CERTIFICATE"}),
    },
)
ANY_TEXT = st.binary(max_size=300).map(lambda data: data.decode(errors="surrogateescape"))
PIECES = st.sampled_from(["Bearer", "bearer", "Basic", " ", "\t", ",", TOKEN, TOKEN[:-1], TOKEN.upper(), "\udcff"])
HEADERS = st.lists(PIECES | ANY_TEXT, max_size=4).map("".join) | st.just(f"Bearer {TOKEN}")
NAMES = st.binary(max_size=400) | st.sampled_from([b"api", b"an?n", b"an\nn", b"CN=shop", b"CN=shop ", b"*", b""])
SEEDED = settings(derandomize=True, max_examples=300, deadline=None, database=None)


def identity(header: str = "", stated: str = "", **proven: bytes) -> Identity:
    context: Any = SimpleNamespace(
        invocation_metadata=lambda: (("authorization", header), (CALLER_KEY, stated)),
        auth_context=lambda: {key: [value] for key, value in proven.items()},
        peer=lambda: "ipv4:10.0.0.1:5000",
    )
    return identify(context, BOOK, {}, lambda: 0)


@pytest.mark.suite("long")
@SEEDED
@given(HEADERS, st.binary(max_size=400).map(quote) | st.just("api"))
def test_only_the_exact_token_has_its_role_and_no_error_quotes_it(header: str, stated: str) -> None:
    found = identity(header, stated)
    words = header.replace("\t", " ").split(" ")
    if found.grant is not None:
        assert [word for word in words if word][1:] == [TOKEN]
    assert (found.grant is not None) == (bearer_token(header) == TOKEN) == (found.refusal is None)
    assert TOKEN[4:-1] not in f"{found.refusal} {found.caller}"
    assert found.caller.name.isprintable()
    assert len(found.caller.name.encode()) <= NAME_MAX_BYTES


@SEEDED
@given(NAMES, st.sampled_from([(PERSON_PROPERTY, b"an?n"), ("x509_subject", b"CN=shop")]))
def test_a_grant_needs_the_exact_name_and_the_matching_authentication_method(
    name: bytes, auth_method: tuple[str, bytes]
) -> None:
    key, granted = auth_method
    found = identity(**{key: name})
    assert (found.grant is not None) == (name == granted)
    assert str(found.refusal).isprintable()


@pytest.mark.suite("long")
@SEEDED
@given(ANY_TEXT | st.ip_addresses().map(str) | st.sampled_from(["10.0.0.5", "::ffff:10.0.0.5", "10.0.0.50"]))
def test_only_the_named_addresses_are_trusted(host: str) -> None:
    auth = AuthSettings(user_header="X-User", trusted_proxies=(ip_network("10.0.0.5"),))
    assert auth.trusts(host) == (host in ("10.0.0.5", "::ffff:10.0.0.5", "::ffff:a00:5"))


def test_a_certificate_does_not_make_up_for_a_wrong_token() -> None:
    assert identity("Bearer wrong", x509_subject=b"CN=shop").grant is None
    assert identity(f"Bearer {TOKEN}", x509_subject=b"CN=shop").caller.name == "api"


def test_unauthenticated_callers_cannot_grow_the_refusal_log_without_bound() -> None:
    log = RefusalLog()
    for number in range(MAX_REFUSALS + 5):
        log.note(audit_pb2.Caller(name=str(number)), "GetJob", "no", 0)
    assert [one.caller.name for one in log.newest_first()] == [str(n) for n in range(MAX_REFUSALS + 4, 4, -1)]
