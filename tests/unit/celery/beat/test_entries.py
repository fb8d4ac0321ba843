"""Which entries a worker registers."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from celery import Celery
from celery.beat import BeatLazyFunc, PersistentScheduler
from celery.schedules import crontab

from raftsched.celery.beat.entries import PlainEntries
from raftsched.celery.beat.names import CLEANUP, Names
from raftsched.celery.options import Options

OPTIONS = Options(("a:7100",), beat=True)
HOURLY = {"hourly": {"task": "shop.bill", "schedule": 3_600}}


def new_app(main: str = "shop", **settings: Any) -> Celery:
    app = Celery(main, set_as_current=False)
    app.conf.update({"beat_schedule": dict(HOURLY), **settings})
    return app


def test_entries_become_jobs_with_their_names_and_the_others_are_named(caplog: pytest.LogCaptureFixture) -> None:
    app = new_app()
    app.add_periodic_task(crontab(0, 3), app.signature("shop.report"), name="Nightly report")
    app.add_periodic_task(0.5, app.signature("shop.poll"), name="fast")
    app.add_periodic_task(60, app.signature("shop.stamp", [BeatLazyFunc(int)]))
    app.conf.beat_schedule["described"] = {"task": "shop.bill", "schedule": 60, "description": "for Django"}
    entries = PlainEntries(app, Options(("a:7100",), namespace="eu", beat=True))
    hourly, nightly = entries.schedules.values()
    assert (hourly.name, hourly.handler, hourly.queue) == ("beat:shop:hourly", "beat:shop:hourly", "eu.celery.beat")
    assert nightly.handler.startswith("beat:shop:nightly_report-")
    with caplog.at_level("INFO", "raftsched.celery"):
        entries.announce()
    announcement, fast, stamp, described = caplog.messages
    assert "'hourly', 'Nightly report'" in announcement
    assert "'fast'" in fast
    assert "celery beat" in fast
    assert "pass a name" in stamp
    assert "description" in described


def test_the_cleanup_is_registered_for_a_backend_that_needs_it(tmp_path: Path) -> None:
    cleanup, asking = ["beat:shop:celery.backend_cleanup"], Options(("a:7100",), backend_cleanup=True)
    for backend, names in [("cache+memory://", []), (None, []), (f"file://{tmp_path}", cleanup)]:
        assert [*PlainEntries(new_app(result_backend=backend, beat_schedule={}), asking).schedules] == names


def test_the_cleanup_is_added_only_to_a_schedule_of_the_applications_own(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    plain, late = (new_app(result_backend=f"file://{tmp_path}", beat_schedule={}) for _ in range(2))
    late.on_after_finalize.connect(lambda **_: late.add_periodic_task(60, late.signature("a"), name="a"), weak=False)
    entries = PlainEntries(plain, OPTIONS)
    entries.announce()
    assert (entries.schedules, caplog.messages) == ({}, [])
    entries = PlainEntries(late, OPTIONS)
    assert [*entries.schedules] == ["beat:shop:celery.backend_cleanup", "beat:shop:a"]
    alone = PlainEntries(late, Options(("a:7100",), backend_cleanup=True))
    assert [*alone.schedules] == [*alone.entries] == ["beat:shop:celery.backend_cleanup"]
    # A beat that registers nothing sends the application's own entries only.
    bystander = PlainEntries(late, Options(("a:7100",), beat=False), is_beat=True)
    assert (bystander.schedules, [*bystander.entries]) == ({}, ["beat:shop:a"])


def test_nothing_is_registered_with_another_scheduler_or_without_the_option() -> None:
    assert PlainEntries(new_app(beat_scheduler=PersistentScheduler), OPTIONS).schedules
    assert not PlainEntries(new_app(beat_scheduler="django"), OPTIONS).schedules
    for beat in (False, None):
        assert not PlainEntries(new_app(), Options(("a:7100",), beat=beat)).schedules


@pytest.mark.parametrize("main", ["shop", "My Shop"])
def test_an_application_knows_the_schedules_of_its_earlier_entries(main: str) -> None:
    own, other = Names(main, OPTIONS), Names(f"{main}2", OPTIONS)
    for entry in ("hourly", "Nightly report"):
        assert (own.is_own_entry(own.schedule(entry)), own.is_own_entry(other.schedule(entry))) == (True, False)
    assert not own.is_own_entry(own.schedule(CLEANUP))


def test_two_applications_share_no_names() -> None:
    shop, other = (PlainEntries(new_app(main), OPTIONS) for main in ("shop", "Shop " * 30))
    assert shop.schedules.keys().isdisjoint(other.schedules)
    assert shop.names.application != other.names.application
    assert shop.names.lease_handler != other.names.lease_handler


@pytest.mark.suite("long")
def test_only_a_running_beat_loads_grpc() -> None:
    check = "import sys, raftsched.celery.transport; assert 'grpc' not in sys.modules"
    subprocess.run([sys.executable, "-c", check], check=True)
