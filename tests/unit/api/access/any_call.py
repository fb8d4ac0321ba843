"""Builds a request for any public call, and sends it over gRPC or HTTP."""

import re
from typing import Any
from urllib.parse import urlencode

import grpc
from google.protobuf import message_factory

from raftsched.api.http.mapping.writing import document_of
from raftsched.api.http.route import Route
from raftsched.client.errors import from_rpc
from raftsched.v1 import access_pb2, bulk_pb2
from tests.unit.api.access.support import Teams, bearer
from tests.unit.api.http.support import Http
from tests.unit.api.methods import FILES

METHODS = {
    f"/{service.full_name}/{method.name}": method
    for file in FILES
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
# The error reason or "OK", and the whole response.
Outcome = tuple[str, str]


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
