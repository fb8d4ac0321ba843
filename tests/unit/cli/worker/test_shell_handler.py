"""The command of a shell job gets its fencing token, and keeps the access token of its payload."""

from raftsched.client import SyncClient
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.waiting import until


def test_the_payloads_access_token_does_not_displace_the_fencing_token(cli: CommandLine) -> None:
    payload = {"command": "echo $RAFTSCHED_TOKEN $RAFTSCHED_ACCESS_TOKEN", "env": {"RAFTSCHED_TOKEN": "own"}}
    with SyncClient([cli.nodes]) as client:
        job = client.create("shell.run", queue=SHELL_QUEUE, payload=payload)
        (ended,) = until(lambda: [one for one in client.executions(job.id) if one.state == "SUCCEEDED"], "the success")
        assert client.get_result(ended.id).decode().split() == [str(client.get_execution(ended.id).token), "own"]
