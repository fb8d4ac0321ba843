"""Every node serves the same REST API, and a browser can fail over to another node when its node dies."""

import json

from tests.cluster.harness import Cluster
from tests.cluster.rest import call, opened
from tests.waiting import until


def known_urls(url: str) -> dict[int, str]:
    return {node["id"]: node["http_url"] for node in call(url, "GET /api/status")["nodes"]}


def test_a_page_continues_with_another_member_when_its_node_dies(cluster: Cluster) -> None:
    urls = {number: cluster.http_url(number) for number in cluster.nodes}
    until(lambda: all(known_urls(url) == urls for url in urls.values()), "every node knows every URL")
    job = {"handler": "report", "delay": "1d"}
    created = call(urls[1], "POST /api/jobs", job, idempotency_key="first")
    cluster.nodes[1].kill()

    path = f"/api/jobs/{created['job_id']}"
    assert call(urls[2], f"GET {path}?min_index={created['index']}")["status"] == "SCHEDULED"
    assert call(urls[3], "POST /api/jobs", job, idempotency_key="first")["job_id"] == created["job_id"]
    with opened(urls[2], f"OPTIONS {path}", origin=urls[1], sec_fetch_site="same-site") as response:
        assert (response.status, response.headers["Access-Control-Allow-Origin"]) == (204, urls[1])
    assert call(urls[2], f"DELETE {path}", origin=urls[1], sec_fetch_site="same-site")["status"] == "CANCELLED"
    with opened(urls[3], "GET /api/events", last_event_id=str(created["index"])) as stream:
        batches = (json.loads(line.removeprefix(b"data:")) for line in stream if line.startswith(b"data:"))
        changes = until(lambda: [one["type"] for one in next(batches)["events"] if one["ids"]], "the feed resumes")
        assert changes == ["JOB_CANCELLED"]
    cluster.nodes[1].start()
