"""Imports by several hosts and files, the takeover of jobs from earlier releases, and files for `apply`."""

import hashlib
import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import (
    AlertKind,
    Calendar,
    CatchUpPolicy,
    Job,
    JobSpec,
    JobState,
    OverlapPolicy,
    RetryPolicy,
    SyncClient,
)
from raftsched.client.errors import NodeTooOld
from raftsched.model.cron_input import resolve_expression
from tests.unit.cli.conftest import SHELL_QUEUE, CommandLine
from tests.unit.cli.crontab.crontab_support import USER, imported, outcomes, written

pytestmark = pytest.mark.cluster


class Site:
    """One path from which crontabs are imported, in a namespace of its own."""

    def __init__(self, cli: CommandLine, client: SyncClient, directory: Path) -> None:
        self.cli, self.client, self.directory = cli, client, directory
        # The --user of every import that gives no other.
        self.user: str | None = USER

    def arguments(self, text: str, queue: str = "db1") -> list[str]:
        file = written(self.directory, text + "\n")
        user = [f"--user={self.user}"] if self.user else []
        return [file, "--user-format", *user, "--tz=UTC", f"--queue={queue}", f"--namespace={self.client.namespace}"]

    def load(self, text: str, *options: str, queue: str = "db1", code: int = 0) -> Any:
        return imported(self.cli, *self.arguments(text, queue), *options, code=code, user=None, tz=None)

    def jobs(self) -> dict[str, Job]:
        return {job.name: job for job in self.client.list(linearizable=True) if job.state != JobState.CANCELLED}

    def ids(self) -> dict[str, int]:
        return {name: job.id for name, job in self.jobs().items()}

    def users(self) -> list[str | None]:
        return [json.loads(job.payload)["user"] for job in self.jobs().values()]

    def earlier(self, expression: str, command: str, queue: str = "db1", user: str = USER) -> Job:
        """Creates the job that releases up to 0.5.0 have made of a line."""
        source = str(self.directory / "tab")
        digest = hashlib.sha256(json.dumps([expression, "UTC", user, command, "", []]).encode()).hexdigest()[:16]
        return self.client.create(
            "shell.run",
            cron=resolve_expression(expression, f"{source}:{digest}"),
            time_zone="UTC",
            payload={"command": command, "stdin": "", "env": {}, "user": user},
            name=f"crontab:{source}:{digest}",
            queue=queue,
            labels={"crontab.source": source},
            retry=RetryPolicy(max_attempts=1),
            overlap=OverlapPolicy.SKIP,
        )


@pytest.fixture
def site(cli: CommandLine, tmp_path: Path) -> Iterator[Site]:
    with SyncClient([cli.nodes], f"site-{hashlib.sha256(bytes(tmp_path)).hexdigest()[:12]}") as client:
        yield Site(cli, client, tmp_path)


def notes(document: Any) -> str:
    return "\n".join(note["reason"] for note in document["notes"])


def test_hosts_and_files_leave_each_others_jobs_alone(site: Site) -> None:
    site.client.create("other", name="db1/rotate-2", cron="@daily")
    site.load("@daily rotate\n@daily dump", "--sync")
    assert "--move-from db1" in notes(site.load("@daily rotate", "--sync", queue="web1"))
    site.load("@daily rotate", "--sync", "--source=second")
    jobs = site.jobs()
    assert [*jobs] == ["db1/rotate-2", "db1/rotate", "db1/dump", "web1/rotate", "db1/rotate-3"]
    assert (jobs["db1/rotate-2"].handler, jobs["web1/rotate"].labels["host"]) == ("other", "web1")
    assert "cancelled ALL 2 jobs" in notes(site.load("@daily sitemap", "--sync"))
    assert [*site.jobs()] == ["db1/rotate-2", "web1/rotate", "db1/rotate-3", "db1/sitemap"]


def test_a_move_is_proposed_only_from_a_host_with_the_same_commands(site: Site) -> None:
    site.load("@daily rotate\n@daily dump\n@daily vacuum\n@daily report", "--sync")
    web = "@daily rotate\n@daily sitemap"
    assert "--move-from" not in notes(site.load(web, "--sync", queue="web1"))
    assert "--move-from web1," in notes(site.load(web, "--sync", queue="web2"))
    mistaken = site.load("@daily rotate", "--plan", "--move-from=db1", queue="web3")
    assert "would cancel 3 of the 4 jobs that the queue db1 had" in notes(mistaken)
    assert "cancelled" not in notes(site.load(web, "--sync", "--move-from=web1", queue="web2"))


def test_another_checkout_does_not_double_the_jobs(site: Site) -> None:
    site.load("@daily a\n@daily b")
    before, first = site.ids(), site.directory / "tab"
    site.directory /= "other"
    site.directory.mkdir()
    result = site.cli.run("crontab", "import", *site.arguments("@hourly a\n@daily b\n@daily c"), "--sync")
    assert (result.exit_code, f"--source {first}" in result.output, site.ids()) == (2, True, before)
    assert "doubled" in notes(site.load("STAGE=test\n@daily a\n@daily b"))
    assert "doubled" in notes(site.load("@daily a\n@daily b", "--source=ann@laptop"))


def test_an_import_never_leaves_the_user_to_the_worker(site: Site) -> None:
    site.user, file = None, site.directory / "jobs.yaml"
    for options in ([], ["--sync"], ["--plan"], ["--dry-run", f"--write={file}"]):
        code, error = site.cli.failure("crontab", "import", *site.arguments("@daily a"), *options)
        assert (code, "give --user" in error["advice"], file.exists()) == (2, True, False)
    assert outcomes(site.load("@daily a", "--user=ann")) == {1: "registered"}
    site.client.update("db1/a", payload=json.loads(site.jobs()["db1/a"].payload) | {"user": None})
    assert site.cli.failure("crontab", "import", *site.arguments("@daily a"), "--sync")[0] == 2


def test_the_dialect_is_kept_until_it_is_reset(site: Site) -> None:
    def shown() -> list[tuple[str, str]]:
        return [(json.loads(job.payload)["command"], job.time_zone) for job in site.jobs().values()]

    site.load("@daily date +%F", "--dialect=busybox")
    said = notes(site.load("@daily date +%F\n@daily echo 5%", "--sync"))
    assert ("--dialect busybox; --reset" in said, "give --dialect" in said) == (True, False)
    assert shown() == [("date +%F", "UTC"), ("echo 5%", "UTC")]
    for options, zone in ((["--dialect=debian"], "UTC"), ([], "UTC"), (["--reset=dialect"], "Asia/Tokyo")):
        site.load("CRON_TZ=Asia/Tokyo\n@daily date", "--sync", *options)
        assert shown() == [("date", zone)]


def test_the_jobs_keep_their_time_zone_on_another_machine(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    def zones_after(text: str, local: str, *options: str) -> list[str]:
        monkeypatch.setenv("TZ", local)
        imported(site.cli, *(one for one in site.arguments(text) if one != "--tz=UTC"), "--sync", *options, tz=None)
        return [job.time_zone for job in site.jobs().values()]

    berlin, tokyo, lima = "Europe/Berlin", "Asia/Tokyo", "America/Lima"
    assert zones_after(f"@daily a\nCRON_TZ={tokyo}\n@daily b\n@daily c", lima, f"--tz={berlin}") == [
        berlin,
        tokyo,
        tokyo,
    ]
    assert zones_after("@daily a\n@daily b\n@daily new", lima) == [berlin] * 3
    assert zones_after("@daily a", lima, f"--tz={lima}") == [lima]


def test_a_line_keeps_its_own_user_and_a_new_line_gets_the_most_common(site: Site) -> None:
    site.user = None
    site.earlier("0 2 1 6 *", "a", user="ann")
    site.load("0 2 1 6 * a\n@daily b\n@daily c", "--user=bob", code=1)
    text = "0 3 1 6 * a\n@daily b\n@daily c\n@daily new"
    assert "--user ann, --user bob" in notes(site.load(text, "--sync", "--move-from=db1", queue="db2"))
    assert site.users() == ["ann", "bob", "bob", "bob"]


@pytest.mark.parametrize("sync", [[], ["--sync"]])
def test_a_new_line_inherits_the_options_but_no_setting_made_by_hand(site: Site, sync: list[str]) -> None:
    site.user = None
    site.load("@daily a", "--user=ann", "--max-attempts=2", "--jitter=90s", "--start-deadline=0s", "--no-at-most-once")
    payload = json.loads(site.jobs()["db1/a"].payload) | {"user": "root"}
    by_hand = {"run_timeout": timedelta(seconds=2), "overlap": OverlapPolicy.REPLACE, "retry": {"max_attempts": 5}}
    site.client.update("db1/a", payload=payload, **by_hand)
    assert outcomes(site.load("@daily a\n@daily b", *sync)) == {1: "unchanged", 2: "registered"}
    old, new = site.jobs().values()
    assert (old.run_timeout, old.overlap, old.retry.max_attempts) == (timedelta(seconds=2), "REPLACE", 5)
    assert (new.run_timeout, new.overlap, new.retry.max_attempts) == (None, "SKIP", 2)
    assert (new.jitter, new.start_deadline, new.at_most_once) == (timedelta(seconds=90), None, False)
    assert site.users() == ["root", "ann"]
    site.load("@daily a", "--sync", "--reset=jitter")
    site.load("@daily a\n@daily c", *sync)
    assert not site.jobs()["db1/c"].jitter


def test_the_time_zone_is_kept_while_every_line_is_under_cron_tz(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "America/Lima")
    site.load("CRON_TZ=Asia/Tokyo\n@daily a", "--tz=Europe/Berlin")
    for text in ("CRON_TZ=Asia/Tokyo\n@hourly a", "@hourly a\n@daily b"):
        imported(site.cli, *(one for one in site.arguments(text) if one != "--tz=UTC"), "--sync", tz=None)
    assert [job.time_zone for job in site.jobs().values()] == ["Europe/Berlin"] * 2


def test_a_job_without_recorded_options_is_unchanged_and_passes_on_its_user(site: Site) -> None:
    site.user = None
    site.load("@daily a", "--user=ann")
    labels = {key: value for key, value in site.jobs()["db1/a"].labels.items() if ".option." not in key}
    site.client.update("db1/a", labels=labels, run_timeout=timedelta(seconds=2))
    file = site.directory / "jobs.yaml"
    assert outcomes(site.load("@daily a\n@daily b", f"--write={file}")) == {1: "unchanged", 2: "registered"}
    assert {one["outcome"] for one in site.cli.document("apply", str(file), "--prune")["results"]} == {"UNCHANGED"}
    site.load("@daily a\n@daily b\n@daily c", "--sync")
    assert site.users() == ["ann"] * 3
    assert [job.run_timeout for job in site.jobs().values()] == [timedelta(seconds=2), None, None]


def test_an_outdated_or_unreadable_label_gives_no_new_line_to_root(site: Site) -> None:
    site.user = None
    site.load("@daily a", "--user=root")
    job = site.jobs()["db1/a"]
    # Release 0.6.0 changes the user, and leaves the labels as they are.
    payload = json.loads(job.payload) | {"user": "ann"}
    site.client.update(job.id, payload=payload, labels={**job.labels, "crontab.option.jitter": "soon"})
    site.load("@daily a\n@daily b", "--sync")
    assert site.users() == ["ann"] * 2


def test_an_emptied_crontab_keeps_the_user_that_it_had_last(site: Site) -> None:
    site.user = None
    site.load("@daily a\n@daily b\n@daily c", "--user=root")
    site.load("@daily a", "--sync", "--user=nobody")
    site.load("# @daily a", "--sync")
    assert "--user nobody" in notes(site.load("@daily a\n@daily b", "--sync"))
    assert site.users() == ["nobody"] * 2


def test_an_empty_mailto_does_not_silence_a_harmless_status(site: Site) -> None:
    site.load('MAILTO=""\n# harmless: 1\n@daily a\n# harmless: 1\n# stderr: ignore\n@daily b')
    assert ["RAFTSCHED_REPORT_STDERR" in json.loads(job.payload)["env"] for job in site.jobs().values()] == [
        True,
        False,
    ]


def test_the_import_warns_unless_a_rule_reports_the_failures_of_every_line(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    def warns(**changes: Any) -> bool:
        # This node allows no channel.
        changed = replace(rule, **{"channels": ("ops",)} | changes)
        monkeypatch.setattr(SyncClient, "alert_rules", lambda _: [changed])
        return "when a run fails" in notes(site.load('MAILTO=""\n@daily a\n@daily b'))

    assert f"dead_letter --channel NAME --namespace {site.client.namespace}" in notes(site.load("@daily a", "--plan"))
    rule = site.client.put_alert_rule("failed", AlertKind.DEAD_LETTER)
    assert all([warns(channels=()), warns(queue="web1"), warns(handler="h"), warns(labels={"host": "web1"})])
    assert all([warns(job="db1/a"), warns(kind=AlertKind.SILENT)])
    assert not any([warns(), warns(queue="db1", labels={"host": "db1"}), warns(kind=AlertKind.REPEATED_FAILURES)])


def test_a_written_file_keeps_its_options(site: Site) -> None:
    site.user, write = None, f"--write={site.directory}/jobs.toml"
    site.load("@daily a", "--dry-run", write, "--user=ann", "--overlap=allow", "--max-attempts=3")
    for options in (["--dry-run"], ["--plan"], ["--dry-run", "--sync", "--move-from=db1", "--queue=db2"]):
        assert "--user ann, --overlap allow, --max-attempts 3;" in notes(site.load("@daily b", write, *options))


def test_only_the_default_start_deadline_follows_the_jitter(site: Site) -> None:
    def minutes_after(*options: str, code: int = 0) -> float:
        site.load("@daily a", "--sync", *options, code=code)
        return (site.jobs()["db1/a"].start_deadline or timedelta()) / timedelta(minutes=1)

    assert [minutes_after("--jitter=10m"), minutes_after(), minutes_after("--jitter=20m")] == [70, 70, 80]
    assert [minutes_after("--start-deadline=30m"), minutes_after("--reset=jitter")] == [30, 30]
    code, error = site.cli.failure("crontab", "import", *site.arguments("@daily a"), "--sync", "--jitter=40m")
    assert (code, "keep --start-deadline 30m" in error["message"]) == (2, True)


def test_comments_and_mailto_say_what_is_reported(site: Site) -> None:
    text = (
        "# harmless: 24, 1\n# name: x\n# Harmless: it only reads\n# stderr: ignore\n@daily a\n"
        '# stderr: goes to the log\n# harmless: 256\n@daily b\nMAILTO=""\n@daily c'
    )
    assert notes(site.load(text)).count("this comment has no effect") == 3
    assert {name: json.loads(job.payload)["env"] for name, job in site.jobs().items()} == {
        "db1/x": {"RAFTSCHED_HARMLESS_STATUS": "1,24"},
        "db1/b": {"RAFTSCHED_REPORT_STDERR": "1"},
        "db1/c": {"MAILTO": ""},
    }
    assert outcomes(site.load(text.replace("256", "3"), code=1)) == {5: "unchanged", 8: "differs", 10: "unchanged"}


def test_an_existing_job_reports_standard_error_from_its_next_sync(site: Site) -> None:
    site.load("@daily a")
    payload = site.jobs()["db1/a"].payload
    site.client.update("db1/a", payload=json.loads(payload) | {"env": {}})
    assert "only after a --sync" in notes(site.load("@daily a"))
    assert "no alert channel has cluster alarms" in notes(site.load("@daily a", "--sync"))
    assert site.jobs()["db1/a"].payload == payload


def test_a_host_without_a_worker_gets_a_warning_or_a_refusal(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    problem, required = (
        "The host db1 cannot run its jobs",
        ("crontab", "import", *site.arguments("@daily a"), "--require-host"),
    )
    code, error = site.cli.failure(*required)
    assert (code, problem in error["message"]) == (1, True)
    document = site.load("@daily a")
    assert (outcomes(document), problem in notes(document)) == ({1: "registered"}, True)
    served = imported(
        site.cli, written(site.directory, "@daily a\n"), f"--queue={SHELL_QUEUE}", "--plan", "--require-host"
    )
    assert "cannot run" not in notes(served)
    (file := site.directory / "all.yaml").write_text("jobs: {x: {handler: h, every: 1h, hosts: [db1]}}")
    result = site.cli.run("apply", str(file), "--dry-run", f"--namespace={site.client.namespace}")
    assert (result.exit_code, problem in result.stderr) == (0, True)

    def refuse(*_arguments: Any, **_options: Any) -> None:
        raise NodeTooOld

    monkeypatch.setattr(SyncClient, "hosts", refuse)
    assert problem not in notes(site.load("@daily a"))
    assert site.cli.failure(*required)[1]["reason"] == "NODE_TOO_OLD"


def test_a_move_keeps_the_jobs_and_removes_their_doubles(site: Site) -> None:
    site.load("@daily a\n@daily b\n@daily gone")
    before = site.ids()
    site.client.pause("db1/a")
    site.load("@daily a", "--sync", queue="db2")
    site.load("@daily a\n@daily b", "--sync", "--move-from=db1", queue="db2")
    assert site.ids() == {"db2/a": before["db1/a"], "db2/b": before["db1/b"]}
    assert [(job.queue, job.state) for job in site.jobs().values()] == [("db2", "PAUSED"), ("db2", "SCHEDULED")]
    site.load("# nothing", "--sync")
    assert outcomes(site.load("@daily a\n@daily b", "--sync", queue="db2")) == {1: "unchanged", 2: "unchanged"}


def test_an_edit_keeps_the_job_and_shows_its_plan_without_passwords(site: Site) -> None:
    site.load("0 2 * * * dump\n@daily gone\n@daily stays")
    payload = json.loads(site.jobs()["db1/dump"].payload)
    # The node searches only the beginning of a payload. An earlier release stored any password.
    variables = payload["env"] | {"LONG": "x" * 70_000, "PGPASSWORD": "hunter1"}
    site.client.update("db1/dump", payload=payload | {"env": variables})
    site.client.pause("db1/dump")
    before = site.jobs()
    text = "A=1\n0 3 * * * dump\n@daily stays"
    assert outcomes(site.load(text, code=1)) == {2: "differs", 3: "differs", 0: "left"}
    assert outcomes(site.load(text, "--plan")) == {2: "would replace", 3: "would replace", 0: "would cancel"}
    assert site.jobs() == before
    result = site.cli.run("crontab", "import", *site.arguments(text), "--sync")
    assert f"~ job db1/dump: updated (id {before['db1/dump'].id}), stays paused" in result.stdout
    assert "cron.expression: 0 2 * * * -> 0 3 * * *\n" in result.stdout
    assert "payload.env.PGPASSWORD: *** ->" in result.stdout
    assert "- job db1/gone: pruned" in result.stdout
    assert "hunter" not in result.output


@pytest.mark.parametrize("refused", ["0 25 * * * dump", "@reboot start"])
def test_a_refused_line_leaves_all_jobs_as_they_are(site: Site, refused: str) -> None:
    site.load("0 2 * * * dump\n@daily gone\n@daily stays")
    before = site.jobs()
    file = site.directory / "jobs.yaml"
    text = f"{refused}\n@hourly stays\n@daily new"
    assert "was not written" in notes(site.load(text, "--sync", f"--write={file}", code=1))
    assert site.jobs() == before
    assert not file.exists()


def test_comments_rename_jobs_in_place(site: Site) -> None:
    site.load("# name: one\n@daily a\n@daily b")
    before = site.ids()
    site.load("# name: b\n@daily a\n@daily b\n# name: new\n@daily c", "--sync")
    after = site.ids()
    assert (after["db1/b"], after["db1/b-2"], len(after)) == (before["db1/one"], before["db1/b"], 3)


def test_jobs_of_an_earlier_release_are_taken_over_in_place(site: Site) -> None:
    lines = [("~ ~ 1 6 *", "random"), ("0 2 1 6 *", "dump a"), ("0 3 1 6 *", "dump b"), ("0 4 1 6 *", "gone")]
    random, dump_a, dump_b, _ = (site.earlier(*line) for line in lines)
    site.client.pause(dump_b.id)
    site.client.update(dump_a.id, priority=3, labels={**dump_a.labels, "team": "db"})
    before, text = site.jobs(), "\n".join(map(" ".join, lines))
    assert set(outcomes(site.load(text)).values()) == {"unchanged"}
    site.load(text, f"--write={site.directory}/jobs.yaml", "--dry-run")
    assert site.cli.failure("crontab", "import", *site.arguments(text), f"--write={site.directory}/jobs.yaml")[0] == 2
    site.load(text, "--sync", queue="web1")
    assert site.jobs().items() > before.items()
    site.load("# nothing", "--sync", queue="web1")

    text = "A=1\n~ ~ 1 6 * random\n0 5 1 6 * dump a\n0 3 1 6 * dump b -v"
    assert outcomes(site.load(text, "--sync")) == {2: "replaced", 3: "replaced", 4: "replaced", 0: "cancelled"}
    assert site.ids() == {"db1/random": random.id, "db1/dump": dump_a.id, "db1/dump-2": dump_b.id}
    jobs = site.jobs()
    assert (jobs["db1/random"].next_run_time, jobs["db1/random"].at_most_once) == (random.next_run_time, True)
    assert (jobs["db1/dump"].priority, jobs["db1/dump"].labels["team"]) == (3, "db")
    assert jobs["db1/dump-2"].state == JobState.PAUSED
    assert set(outcomes(site.load(text, "--sync")).values()) == {"unchanged"}


def test_an_interrupted_takeover_is_completed_and_doubles_are_pruned(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = site.earlier("0 2 1 6 *", "dump"), site.earlier("0 3 1 6 *", "dump")
    text, update = "0 2 1 6 * dump\n0 3 1 6 * dump", SyncClient.update

    def update_and_die(*arguments: Any, **changes: Any) -> None:
        update(*arguments, **changes)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(SyncClient, "update", update_and_die)
        assert site.cli.run("crontab", "import", *site.arguments(text), "--sync").exit_code != 0
    assert site.ids() == {"db1/dump": first.id, second.name: second.id}
    # The command line of an earlier release does not find the renamed job, and registers the line again.
    site.earlier("0 2 1 6 *", "dump")
    site.load(text, "--sync")
    assert site.ids() == {"db1/dump": first.id, "db1/dump-2": second.id}


@pytest.mark.parametrize("suffix", ["yaml", "toml", "json"])
def test_the_written_file_and_the_import_agree(site: Site, suffix: str) -> None:
    text = (
        "PGPORT=5432\nN=1e5\nnull=~\n~ 2 * * * true\n# name: a.b\n@daily echo \"é😀\" '\\\\' #\t\x7f\u00a0: {x}%in%put"
    )
    file = site.directory / f"jobs.{suffix}"

    def applied() -> set[str]:
        result = site.cli.run("--json", "apply", str(file), "--prune")
        assert (result.exit_code, result.stderr) == (0, "")
        return {one["outcome"] for one in json.loads(result.stdout)["results"]}

    options = ("--jitter=1m", "--at-most-once-grace=90m", *(["--user=ann"] if suffix == "json" else []))
    site.load(text, *options, "--dry-run", f"--write={file}", queue="x-1")
    assert applied() == {"CREATED"}
    assert set(outcomes(site.load(text, *options, "--sync", queue="x-1")).values()) == {"unchanged"}

    site.client.ensure_calendar(Calendar("closed"))
    retry = {"initial_backoff": timedelta(hours=2), "max_backoff": timedelta(hours=3)}
    site.client.update("x-1/true", catch_up=CatchUpPolicy.NONE, calendars=["closed"], retry=retry, end=timedelta(999))
    before, text = site.ids(), f"0 1 * * * true\n{text}"
    site.load(text, *options, "--sync", f"--write={file}", queue="x-1")
    assert applied() == {"UNCHANGED"}
    assert site.ids().items() > before.items()
    # Without a cluster, the names come from the file that is overwritten.
    site.load(text, *options, "--dry-run", f"--write={file}", queue="x-1")
    assert applied() == {"UNCHANGED"}


def test_a_file_of_another_origin_is_not_overwritten(site: Site) -> None:
    (file := site.directory / "shop.toml").write_text('application = "shop"\n')
    code, error = site.cli.failure("crontab", "import", *site.arguments("@daily a"), f"--write={file}")
    assert (code, file.read_text()) == (2, 'application = "shop"\n')
    assert "no import has written it" in error["message"]


def test_a_job_that_another_application_has_taken_is_not_taken_back(site: Site) -> None:
    site.load("@daily a")
    job = site.jobs()["db1/a"]
    spec = JobSpec(job.handler, name=job.name, cron=job.cron, payload=job.payload, queue=job.queue, labels=job.labels)
    site.client.apply([spec], application="shop", take_over=True)
    for text in ("@daily a", "# nothing"):
        assert site.cli.failure("crontab", "import", *site.arguments(text), "--sync")[1]["reason"] == "OWNED_BY_OTHER"


def test_a_first_import_needs_a_time_zone(site: Site) -> None:
    arguments = [one for one in site.arguments("@daily a") if one != "--tz=UTC"]
    file = site.directory / "jobs.yaml"
    for options in ([], ["--sync"], ["--plan"], ["--dry-run", f"--write={file}"]):
        code, error = site.cli.failure("crontab", "import", *arguments, *options)
        assert (code, error["advice"]) == (2, "give --tz with the host's time zone, such as UTC or Europe/Berlin")
    assert not file.exists()
    assert "a first import needs --tz" in site.cli.text("crontab", "import", *arguments, "--dry-run")
    assert outcomes(site.load("@daily a")) == {1: "registered"}
