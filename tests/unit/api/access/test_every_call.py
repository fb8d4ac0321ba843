"""Each role makes each call, in its own namespace and in another, over gRPC and over HTTP."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Any
from urllib.parse import urlencode

import grpc
import pytest
from google.protobuf import message_factory

from raftsched.api.access import required_roles
from raftsched.api.access.request_scope import layout_of
from raftsched.api.http.mapping.writing import document_of
from raftsched.api.http.route import Route
from raftsched.api.http.routes import ROUTES
from raftsched.client import Role
from raftsched.client.errors import from_rpc
from raftsched.model.errors import OutcomeUnknown
from raftsched.v1 import access_pb2, bulk_pb2
from tests.unit.api.access.support import Teams, bearer
from tests.unit.api.http.support import Http, serving_http
from tests.unit.api.methods import FILES

METHODS = {
    f"/{service.full_name}/{method.name}": method
    for file in FILES
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
RANKS = (Role.VIEWER, Role.OPERATOR, Role.EDITOR, Role.ADMIN)
# The minimum role for each call as the manual states it, by a pattern on the call's name. The first match applies.
LEAST_ROLES = (
    (r"SpawnChildren|CheckWait|CancelChildren|AmendJournal|SetCleanup|ContinueAsNew", 3),
    (
        r".*(Grants?|Node)|ListRefusals|SetAccessMode|Backup|Transfer.*|Start.*|(Put|Delete|Test|Ensure)(Limit|.*Channel)",
        3,
    ),
    (r"(Get|List|CheckSchedules|Preview|Compare|Watch|Wait|Receive|Explain|Who).*", 0),
    (r"(Pause|Resume|Trigger|Retry|Replay|Discard|Cancel|Signal|Close).*|CreateBackfill|CreateBulkAction", 1),
    (r".*", 2),
)
OF_WORKERS = (
    r"Claim|Complete|BulkChangeKeys|GetResult|WhoAmI|.*Journal|.*Children|CheckWait|ReportSchedules|ReceiveBroadcasts"
    r"|GetKeys|ListSetMembers|CheckSchedules|SetCleanup|ContinueAsNew"
)
OF_CLUSTER = (
    r".*(Queue|Demand|Worker|Limit|Circuit|Channel|Deliveries|Verification|Node|Leadership).*"
    r"|GetHealth|GetLoad|ListClockChanges|Backup|SetAccessMode|ListRefusals"
)
DENIED = "PERMISSION_DENIED"
# The error reason or "OK", and the whole response.
Outcome = tuple[str, str]


def is_allowed(role: Role, name: str, *, in_namespace: bool) -> bool:
    if (role, name) == (Role.APPLICATION, "GetQueue"):
        return True
    if in_namespace and re.fullmatch(OF_CLUSTER, name):
        return False
    if role is Role.APPLICATION:
        return any(is_allowed(part, name, in_namespace=in_namespace) for part in (Role.EDITOR, Role.WORKER))
    if role is Role.HOST:
        # It may also claim starts, which the requests of this module do not.
        return name == "WhoAmI"
    if role is Role.WORKER:
        return bool(re.fullmatch(OF_WORKERS, name))
    return RANKS.index(role) >= next(rank for pattern, rank in LEAST_ROLES if re.fullmatch(pattern, name))


def request_for(method: Any, namespace: str, ids: dict[str, int]) -> Any:
    """Builds a request about a namespace's resources.

    Without a namespace, the request is as unrestricted as possible.
    """
    request = message_factory.GetMessageClass(method.input_type)()
    name, fields = method.name, method.input_type.fields_by_name
    job = {"namespace": namespace, "handler": "h", "name": "new", "cron": {"expression": "0 4 * * *"}}
    step = {"name": "a", "job": job}
    claim = {"namespace": namespace, "key": "k", "token": 1}
    kind = next((word for word in ("bulk", "backfill", "workflow", "execution", "job") if word in name.lower()), "")
    values = {
        "namespace": namespace,
        "id": ids.get(kind),
        "name": "default" if name == "GetQueue" else None,
        "job_id": ids.get("job"),
        "execution_id": ids.get("execution")
        if re.fullmatch(r"GetResult|.*(Output|Children|Journal|Wait|Cleanup|AsNew)", name)
        else None,
        "execution_ids": [ids.get("execution", 0)],
        "filter": {"namespace": namespace} if namespace else None,
        "job": {"id": ids.get("job"), "priority": 3} if name == "UpdateJob" else job,
        "update_mask": {"paths": ["priority"]},
        "jobs": [job],
        "cleanup": job,
        "requests": [{"job": job}],
        "changes": [{"handler": "h", "name": "new", "remove": True}],
        "nodes": [step],
        "workflow": {"namespace": namespace, "name": "new", "nodes": [step]},
        "calendar": {"namespace": namespace, "name": "new"},
        "rule": {"namespace": namespace, "name": "new", "kind": "ALERT_KIND_DEAD_LETTER"},
        "backfill": {"job_id": ids.get("job")},
        "action": {"kind": bulk_pb2.BULK_KIND_PAUSE_JOBS, "jobs": {"namespace": namespace}, "all": True},
        "grant": {"namespace": namespace, "name": "new", "role": access_pb2.ROLE_VIEWER},
        "completions": [claim],
        "from_oldest": True,
        "messages": [{"topic": "t"}],
        "topics": ["t"],
        "writes": [{"action": "KEY_ACTION_DELETE", "key": "k"}],
        "set_name": "s",
        "keys": [{"key": "k"}],
    }
    request.MergeFrom(type(request)(**{key: value for key, value in values.items() if key in fields}))
    return request


async def over_grpc(teams: Teams, method: Any, request: Any, token: str) -> Outcome:
    path, channel = f"/{method.containing_service.full_name}/{method.name}", teams.api.channel
    kind = channel.unary_stream if method.server_streaming else channel.unary_unary
    call = kind(path)(request.SerializeToString(), metadata=bearer(token) if token else ())
    try:
        data = await (call.read() if method.server_streaming else call)
    except grpc.aio.AioRpcError as failure:
        return from_rpc(failure).reason, failure.details()
    finally:
        call.cancel()
    return "OK", "" if method.name == "Backup" else data.decode(errors="replace")


async def over_http(http: Http, route: Route, request: Any, token: str, ids: dict[str, int]) -> Outcome:
    def variable(found: re.Match[str]) -> str:
        kind = (
            "bulk" if "bulk" in route.path else "backfill" if "backfill" in route.path else found[1].removesuffix("_id")
        )
        if route.method.name == "GetQueue":
            return str(request.name)
        return str(ids.get(kind, "queue" if found[1] == "scope" else 1))

    path = re.sub(r"{(\w+)}", variable, route.path)
    document = {key: value for key, value in _given(document_of(request)).items() if key not in route.keys_in_path}
    if not route.has_body:
        path += "?" + urlencode({key: str(value).lower() for key, value in document.items() if key in route.parameters})
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    body = document if route.has_body else None
    async with http.session.request(route.verb, http.url + path, json=body, headers=headers) as response:
        if response.status >= 400:
            return (await response.json())["reason"], await response.text()
        if route.method.name == "Backup":
            await response.read()
            return "OK", ""
        return "OK", (await response.content.readany()).decode(errors="replace")


def _given(value: Any) -> Any:
    """Returns a JSON document without the default values that responses include."""
    if isinstance(value, dict):
        return {key: _given(one) for key, one in value.items() if one and one not in ("0", "UNSPECIFIED")}
    return [*map(_given, value)] if isinstance(value, list) else value


async def check_matrix(teams: Teams, method: Any, send: Callable[[str, str], Awaitable[Outcome]]) -> None:
    """Checks every combination of role and call. `send` takes a namespace and a token."""
    name = method.name
    of_admin, _ = await send("shop", teams.admin_token)
    assert of_admin not in (DENIED, "INTERNAL"), name
    assert (await send("shop", ""))[0] == "UNAUTHENTICATED", name
    names_namespace = request_for(method, "shop", teams.ids["shop"]) != request_for(method, "bank", teams.ids["bank"])
    for role, everywhere, of_shop in zip(list(Role)[1:], teams.tokens[::2], teams.tokens[1::2], strict=True):
        expected = of_admin if is_allowed(role, name, in_namespace=False) else DENIED
        assert (await send("shop", everywhere))[0] == expected, (name, role)
        expected = of_admin if is_allowed(role, name, in_namespace=True) else DENIED
        reason, text = await send("shop", of_shop)
        assert (reason, "bank" in text) == (expected, False), (name, role, text)
        if names_namespace:
            reason, text = await send("bank", of_shop)
            assert reason == DENIED or reason.endswith("_NOT_FOUND"), (name, role, text)
            assert not re.search(r"bank[-. ]\w", text), (name, role, text)
        if role is Role.ADMIN:
            assert "bank" not in (await send("", of_shop))[1], name


@pytest.fixture
async def frozen(teams: Teams, monkeypatch: pytest.MonkeyPatch) -> Teams:
    """Provides two tokens for each role.

    Authorized writes are stopped before they apply, so every call sees the same state.
    """
    for role in list(Role)[1:]:
        await teams.token(role, "", queues=["*"])
        await teams.token(role, "shop")

    async def stop(*_arguments: object) -> None:
        raise OutcomeUnknown

    await teams.api.core.committed(0)
    for name in ("submit", "submit_many", "add_node", "remove_node", "transfer_leadership"):
        monkeypatch.setattr(teams.api.core, name, stop)
    return teams


def test_the_role_table_lists_exactly_the_public_methods() -> None:
    assert required_roles.PUBLIC_RULES.keys() == METHODS.keys()
    assert required_roles.rule_of("/raftsched.v1.JobService/Unlisted") == required_roles.rule_of(
        "/raftsched.v1.ClusterService/AddNode"
    )


def test_the_scope_check_knows_every_id_field_and_can_restrict_every_namespaced_call() -> None:
    unconfined = {
        method.name
        for path, method in METHODS.items()
        if not any(layout_of(method.input_type)) and not required_roles.rule_of(path).cluster
    }
    # For these calls, the guard filters the response instead of the request.
    assert unconfined == {"GetStatus", "ListBulkActions", "WhoAmI"}


@pytest.mark.suite("long")
async def test_each_role_with_each_call_over_grpc(frozen: Teams) -> None:
    for method in METHODS.values():

        async def send(namespace: str, token: str, method: Any = method) -> Outcome:
            outcome = await over_grpc(
                frozen, method, request_for(method, namespace, frozen.ids.get(namespace, {})), token
            )
            while method.name == "Backup" and outcome[0] == "OVERLOADED":
                await asyncio.sleep(0.01)
                outcome = await send(namespace, token)
            return outcome

        if not method.client_streaming:
            await check_matrix(frozen, method, send)


@pytest.mark.suite("long")
async def test_each_role_with_each_call_over_http(frozen: Teams) -> None:
    async with serving_http(frozen.api) as http:
        for route in ROUTES:

            async def send(namespace: str, token: str, route: Route = route) -> Outcome:
                ids = frozen.ids.get(namespace, {})
                request = request_for(route.method, namespace, ids)
                outcome = await over_http(http, route, request, token, ids)
                while route.method.name == "Backup" and outcome[0] == "OVERLOADED":
                    await asyncio.sleep(0.01)
                    outcome = await send(namespace, token)
                return outcome

            if route.name != "ExplainQueue":
                await check_matrix(frozen, route.method, send)
