"""Only a flow's own run reads the data of a step's error as it is stored."""

import json
from typing import Any

from raftsched.client import Role
from raftsched.v1 import dedup_pb2, dedup_pb2_grpc
from tests.unit.api.access.support import Teams, bearer
from tests.unit.api.children.support import start


async def test_a_journal_shows_a_secret_only_to_a_run(teams: Teams) -> None:
    run = await start(teams.api, teams.admin)
    worker = await teams.token(Role.WORKER, queues=["parents"])
    keys, execution = dedup_pb2_grpc.DedupServiceStub(teams.api.channel), run.execution
    due_ms = round((await teams.admin.get_execution(execution)).scheduled_for.timestamp() * 1000)
    step: dict[str, Any] = {"namespace": "shop", "key": f"{run.job}@{due_ms}/step/login", "token": run.token}
    claim = dedup_pb2.ClaimRequest(execution_id=execution, keep_while_unfinished=True, step={}, **step)
    await keys.Claim(claim, metadata=bearer(worker))
    failure = {"execution_id": execution, "error": {"message": "no", "details": b'{"mfa_token": "k3Jd8sPq2m"}'}}
    await keys.Complete(dedup_pb2.CompleteRequest(step=failure, **step), metadata=bearer(worker))
    for secret, token, shown in [
        (worker, run.token, "k3Jd8sPq2m"),
        (worker, 0, "***"),
        (await teams.token(Role.VIEWER), run.token, "***"),
        (await teams.token(Role.WORKER, queues=["other"]), run.token, "***"),
    ]:
        run.secret = secret
        (entry,) = (await run.call("GetJournal", token=token)).entries
        assert json.loads(entry.error.details) == {"mfa_token": shown}
