"""GetStatus over a real channel."""

import threading

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from raftsched.api.cluster import service as cluster_service
from raftsched.dispatch.cluster_view import DiskView
from raftsched.state.queries.cluster import WorkerRecord, list_workers
from raftsched.store.environment import View
from raftsched.v1 import cluster_pb2, job_pb2
from tests.unit.api.support import SESSION_TTL_MS, START_MS, Api


async def status(api: Api) -> cluster_pb2.GetStatusResponse:
    return await api.cluster.GetStatus(cluster_pb2.GetStatusRequest(read=job_pb2.ReadOptions(linearizable=True)))


async def create(api: Api, count: int, queue: str, delay_s: int) -> None:
    due = Timestamp(seconds=START_MS // 1000 + delay_s)
    job = job_pb2.Job(handler="h", queue=queue, run_at=due)
    await api.jobs.BatchCreateJobs(job_pb2.BatchCreateJobsRequest(jobs=[job] * count))


async def test_a_new_node_reports_its_identity(api: Api) -> None:
    reported = await status(api)
    assert (reported.node, reported.leader, reported.has_quorum, reported.term) == (1, 1, True, 1)
    assert (reported.cluster_id, reported.version) == ("test", "0.0")
    assert reported.health == cluster_pb2.NODE_HEALTH_SERVING
    assert reported.time_zone_database
    (node,) = reported.nodes
    assert (node.id, node.address, node.connected) == (1, "127.0.0.1:7001", True)
    assert len(reported.shard_owners) == 32
    assert (reported.jobs, reported.executions, reported.dead_letters) == (0, 0, 0)
    assert not reported.HasField("oldest_due_time")
    assert (list(reported.queues), list(reported.workers)) == ([], [])


async def test_a_disk_that_is_nearly_full_raises_an_alarm(api: Api) -> None:
    assert not (await status(api)).alarms
    api.core.full_disk = DiskView(available_bytes=2_000 << 20, reserve_bytes=1 << 30)
    (alarm,) = (await status(api)).alarms
    assert alarm.kind == cluster_pb2.ALARM_KIND_DISK
    assert (
        "node 1 has 2,000 MiB available; new work is refused when most nodes have less than 1,024 MiB" in alarm.message
    )


async def test_a_node_without_a_leader_says_so(api: Api) -> None:
    api.core.has_quorum = False
    reported = await api.cluster.GetStatus(cluster_pb2.GetStatusRequest())
    assert (reported.leader, reported.has_quorum) == (0, False)


async def test_queues_workers_and_counts_follow_the_work(api: Api) -> None:
    await create(api, 3, "mail", 30)
    await create(api, 2, "default", 20)
    await create(api, 1, "default", 600)
    assert (await status(api)).oldest_due_time.ToMilliseconds() == START_MS + 20_000
    api.core.now_ms += 60_000
    api.core.fire()
    session = api.core.open_session("w-mail", ("mail", "idle"))
    leased = api.core.lease(session, ("mail",), limit=2)
    assert len(leased.executions) == 2
    reported = await status(api)
    assert reported.oldest_due_time.ToMilliseconds() == START_MS + 600_000
    assert (reported.jobs, reported.executions, reported.dead_letters) == (6, 5, 0)
    assert [(queue.name, queue.ready, queue.workers) for queue in reported.queues] == [
        ("default", 2, 0),
        ("idle", 0, 1),
        ("mail", 1, 1),
    ]
    (worker,) = reported.workers
    assert (worker.session, worker.name, list(worker.queues)) == (session, "w-mail", ["mail", "idle"])
    assert worker.leased == 2
    assert worker.expire_time.ToMilliseconds() == api.core.now_ms + SESSION_TTL_MS
    api.core.fail(leased)
    reported = await status(api)
    assert (reported.dead_letters, reported.workers[0].leased) == (2, 0)
    api.core.close_session(session)
    reported = await status(api)
    assert list(reported.workers) == []
    assert reported.state_digest == api.core.machine.digest.hex()
    assert reported.replicated_clock.ToMilliseconds() == api.core.now_ms


async def test_counting_leases_for_the_status_does_not_block_the_event_loop(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads = []

    def list_slowly(view: View) -> list[WorkerRecord]:
        threads.append(threading.current_thread())
        return list_workers(view)

    monkeypatch.setattr(cluster_service, "list_workers", list_slowly)
    await status(api)
    assert threads
    assert threading.current_thread() not in threads


def test_the_status_lists_the_largest_backlogs_among_very_many_queues() -> None:
    # This happens if, for example, a producer uses an id as the queue name.
    ready = {f"{number:06}": number % 3 for number in range(100_000)} | {"mail": 9}
    reported = cluster_service._queues(sorted(ready)[:1_000], ready, [])
    assert len(reported) == cluster_service.MAX_QUEUES
    assert [queue.name for queue in reported] == sorted(queue.name for queue in reported)
    assert (reported[-1].name, reported[-1].ready) == ("mail", 9)
    assert {queue.ready for queue in reported} == {2, 9}
