"""After a restore, no id or etag of the old cluster names anything else."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from raftsched.client import AlertKind, BulkKind, Client, JobNotFound
from raftsched.model.errors import InvalidField
from raftsched.node.identity import Identity
from raftsched.node.restore import restore
from raftsched.state.queries.cluster import backup_contents
from raftsched.store.files.backup_file import BackupHeader
from raftsched.store.image import backup_of
from tests.unit.api.support import START_MS, Api, running_api

NOW_S = START_MS // 1000
NOW = datetime.fromtimestamp(NOW_S, UTC)


def back_up(api: Api, path: Path) -> BackupHeader:
    api.core.machine.commit()
    with api.core.store.read() as view:
        header, chunks = backup_of(view, cluster_id="old", node=1, version="0")
        path.write_bytes(b"".join(chunks))
    return header


def restore_at(now_s: float, backup: Path, directory: Path) -> Path:
    directory.mkdir()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: now_s)
        restore(backup, directory, Identity("new", 1))
    return directory


async def take_ids(api: Api, client: Client, priority: int) -> dict[str, int | str]:
    """Makes the cluster give out one id of each kind."""
    etag = (await client.update("nightly", priority=priority)).etag
    job = await client.create("mail")
    api.core.fire()
    api.core.fail(api.core.lease(session := api.core.open_session()))
    return {
        "etag": etag,
        "job": job.id,
        "session": session,
        "backfill": (await client.create_backfill("nightly", NOW - timedelta(days=2), NOW)).id,
        "bulk action": (await client.create_bulk_action(BulkKind.PAUSE_JOBS, handler="mail")).id,
        "execution": (await anext(client.executions(job.id))).id,
        "alert": (await anext(client.alerts())).id,
    }


@pytest.mark.parametrize("times_s", [(NOW_S, NOW_S + 0.5), (0, 0)], ids=["right clock", "unset clock"])
async def test_two_restores_of_one_backup_repeat_no_id(tmp_path: Path, times_s: tuple[float, float]) -> None:
    async with running_api(tmp_path) as api, Client([api.address]) as client:
        nightly = await client.create("report", name="nightly", cron="0 2 * * *")
        await client.put_alert_rule("failures", AlertKind.DEAD_LETTER)
        back_up(api, backup := tmp_path / "backup")
        taken = [await take_ids(api, client, 1)]
    for priority, now_s in enumerate(times_s, 2):
        directory = restore_at(now_s, backup, tmp_path / str(priority))
        async with running_api(directory) as api, Client([api.address]) as client:
            assert (await client.get(nightly.id)).etag == nightly.etag
            new = await take_ids(api, client, priority)
            for old in taken:
                assert not new.items() & old.items()
                with pytest.raises(JobNotFound):
                    await client.cancel(old["job"])
            assert all(one < 2**53 for one in new.values() if isinstance(one, int))
            await client.update("nightly", etag=str(new["etag"]), priority=9)
            taken.append(new)


async def test_skipped_ids_are_not_counted_and_ids_ascend_although_the_clock_goes_back(tmp_path: Path) -> None:
    directory, newest = tmp_path, 0
    for count in (1, 2, 3):
        async with running_api(directory) as api, Client([api.address]) as client:
            assert newest < (newest := (await client.create("mail")).id)
            api.core.fire()
            header, contents = back_up(api, tmp_path / "backup"), backup_contents(api.core.machine.view())
            assert {header.jobs, header.executions, contents.jobs, contents.executions} == {count}
        directory = restore_at(NOW_S - count * 3_600, tmp_path / "backup", tmp_path / str(count))
    with pytest.raises(InvalidField, match="clock is centuries ahead"):
        restore_at(10 * NOW_S, tmp_path / "backup", tmp_path / "future")
