"""Each role makes each call, in its own namespace and in another, over gRPC and over HTTP."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from raftsched.api.access import required_roles
from raftsched.api.access.request_scope import layout_of
from raftsched.api.http.route import Route
from raftsched.api.http.routes import ROUTES
from raftsched.client import Role
from raftsched.model.errors import OutcomeUnknown
from tests.unit.api.access.any_call import METHODS, Outcome, over_grpc, over_http, request_for
from tests.unit.api.access.support import Teams
from tests.unit.api.http.support import serving_http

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
