"""A line keeps its job and its name through edits, and never gets the job of another line."""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

import pytest

from raftsched.cli.crontab.file import parse_crontab
from raftsched.cli.crontab.jobs import ImportedJob, ImportOptions
from raftsched.cli.crontab.plans import ImportPlan, plan_import
from raftsched.model.main_program import program_of
from tests.soak import seeds

OPTIONS = ImportOptions("tab", "db1", "UTC")


@pytest.mark.parametrize(
    ("command", "program"),
    [
        ("/usr/bin/pg_dump shop | gzip > /b/$(date +%F).gz 2>&1", "pg_dump"),
        ("cd /srv && nice -n 5 ionice -c3 sh -e ./backup.sh >/dev/null", "backup.sh"),
        ("flock -n -w 5 /run/lock timeout -k 5 1h rsync -c a b", "rsync"),
        ("flock /run/lock -c 'cd /srv; make all'", "make"),
        ("flock /run/lock tar -c x", "tar"),
        ("test -x /usr/sbin/anacron || { cd / && run-parts --report /etc/cron.daily/; }", "cron.daily"),
        ("[ -x /a ] && if [ ! -d /run/systemd ]; then /usr/lib/php/sessionclean; fi", "sessionclean"),
        ("command -v sa1 > /dev/null && sa1 1 1", "sa1"),
        ("test -x /c -a \\! -d /r && perl -e 'sleep int(rand(43200))' && certbot -q renew", "certbot"),
        ('PGPASSWORD="a b" A=$(cat x y) env -u B C=1 sudo -u postgres vacuumdb', "vacuumdb"),
        ('su - www -c "php -d a=1 /srv/artisan schedule:run"', "artisan"),
        ("bash -lc 'source ~/.env; bundle exec rake x'", "rake"),
        ("sleep $((RANDOM % 60)); python3 -m shop.reports", "shop.reports"),
        ("sshpass -p hunter2 scp a b:", "scp"),
        ('(echo begin; "$HOME/bin/täglich") # then mail', "täglich"),
        ("echo begin >> marks; sleep 12", "echo"),
        ("python3 -c 'print(1)'", "python3"),
        ("/hooks/4f9a0c1e77b2d6a3905e8c11", ""),
        ("> /var/log/big", ""),
        ("'unclosed (", ""),
    ],
)
def test_the_program_is_seen_through_wrappers(command: str, program: str) -> None:
    assert program_of(command) == program


def planned(text: str, jobs: Sequence[ImportedJob] = ()) -> ImportPlan:
    return plan_import(parse_crontab(f"{text}\n".encode(), system=False), OPTIONS, jobs)


def edited(before: str, after: str, *, paused: int = 0) -> ImportPlan:
    """Plans the import of `after`, once the lines of `before` have become the jobs 1, 2 and so on. | ends a line."""
    first = planned(before.replace("|", "\n")).planned
    jobs = [ImportedJob(one.spec, number, number == paused) for number, one in enumerate(first, start=1)]
    return planned(after.replace("|", "\n"), jobs)


@pytest.mark.parametrize(
    ("before", "after", "jobs"),
    [
        ("0 2 * * * x|0 3 * * * x", "0 4 * * * x|0 5 * * * x", [1, 2]),
        ("0 2 * * * x|0 14 * * * x", "0 15 * * * x|0 3 * * * x", [2, 1]),
        ("0 2 * * * x", "0 14 * * * x|0 3 * * * x", [None, 1]),
        ("0 2 * * * x|0 14 * * * x", "0 8 * * * x", [None]),
        ("0 2 * * * x|0 2 * * * x", "A=1|0 2 * * * x|0 2 * * * x", [1, 2]),
        ("D=a|@daily x|D=b|@daily x", "M=1|D=b|@daily x|D=a|@daily x", [2, 1]),
        ("0 2 * * * dump a|0 3 * * * dump b", "0 3 * * * dump a|0 2 * * * dump b", [1, 2]),
        ("@daily dump a|@daily dump b", "@daily nice dump -F b|@daily nice dump -F a", [2, 1]),
        ("@daily dump a|@daily dump b", "@daily dump c", [None]),
        ("0 2 * * * dump a", "0 3 * * * dump b", [None]),
        ("0 2 * * * dump a", "# name: dump|0 3 * * * other b", [1]),
        ("# name: a|0 2 * * * x|# name: b|0 3 * * * x", "# name: a|0 3 * * * x|# name: b|0 2 * * * x", [1, 2]),
        ("# name: a|@daily dump a", "# name: b|@daily dump b", [None]),
        ("# name: a|@daily dump a", "# name: b|@daily dump a", [1]),
        ("# name: a|0 2 * * * x", "# name: a|#0 2 * * * x|0 3 * * * y", [None]),
        ("# name: a|0 2 * * * x", "# name: a|0 3 * * * y|# name: a|0 2 * * * x", [None, 1]),
    ],
)
def test_a_line_finds_its_job(before: str, after: str, jobs: list[int | None]) -> None:
    assert [one.job and one.job.id for one in edited(before, after).planned] == jobs


def test_a_comment_takes_a_name_but_not_the_job_that_had_it() -> None:
    plan = edited("@daily dump a|@daily dump b", "@daily dump a|# Name: db1/dump|A=1|@daily dump b")
    assert [(one.job.id, one.spec.name) for one in plan.planned] == [(1, "db1/dump-3"), (2, "db1/dump")]


def test_an_ambiguous_line_is_refused_if_a_pause_is_at_stake() -> None:
    plan = edited("0 2 * * * x|0 14 * * * x", "0 8 * * * x", paused=2)
    assert (plan.planned, plan.gone) == ([], [])
    assert "db1/x or db1/x-2" in plan.refused[0].reason


@pytest.mark.parametrize("typo", ["61 2 * * * dump a", "0 2 * * dump a", "0 2 * * *dump a", "0 2 * * *", "@dayly dump"])
def test_a_typo_prunes_no_job(typo: str) -> None:
    plan = edited("0 2 * * * dump a|0 3 * * * gone|0 4 * * * stays", f"{typo}|0 4 * * * stays")
    assert ([one.line for one in plan.refused], plan.gone) == ([1], [])


def test_a_random_minute_stays_until_its_range_changes() -> None:
    (one,) = edited("~ * * * * x", "A=1|# name: other|~ * * * * x").planned
    assert one.spec.cron == one.job.spec.cron
    (one,) = edited("0~9 * * * * x", "20~29 * * * * x").planned
    assert 20 <= int(one.spec.cron.split()[0]) <= 29


@pytest.mark.suite("long")
def test_thousands_of_like_lines_are_matched() -> None:
    lines = [f"@daily x {number}" for number in range(2_000)]
    plan = edited("|".join(lines), "|".join(["A=1", *reversed(lines)]))
    assert [one.job.id for one in plan.planned] == [*range(2_000, 0, -1)]


@dataclass(frozen=True)
class Row:
    """A line of a generated crontab. `key` is its true identity, which the file does not show."""

    key: int
    minute: int
    command: str

    def __str__(self) -> str:
        return f"{self.minute % 60} {self.minute // 60} * * * {self.command}"


@pytest.mark.parametrize("seed", seeds(8, 25))
def test_random_edits_keep_every_job_with_its_line(seed: int) -> None:
    """Each round reorders the lines, moves and changes a variable, and makes one edit of one line."""
    rng = random.Random(seed)
    unused_minutes, rows = iter(rng.sample(range(24 * 60), 100)), list[Row]()
    jobs: dict[int, ImportedJob] = {}
    for key in range(1, 31):
        edit = rng.choice(["insert", "insert", "remove", "time", "arguments"]) if len(rows) > 1 else "insert"
        rng.shuffle(rows)
        if edit == "insert":
            rows.append(Row(key, next(unused_minutes), rng.choice(["dump a", "dump b", "nice dump a", "rotate"])))
        elif edit == "remove":
            del rows[0]
        elif edit == "time":
            rows[0] = replace(rows[0], minute=next(unused_minutes))
        elif edit == "arguments":
            rows[0] = replace(rows[0], command=f"{rows[0].command} -{rng.choice('vq')}")
        texts = [str(row) for row in rows]
        texts.insert(rng.randint(0, len(texts)), f"MAILTO={rng.choice('ab')}")
        plan = planned("\n".join(texts), [*jobs.values()])

        assert [one.job for one in plan.planned] == [jobs.get(row.key) for row in rows]
        assert not any(one.is_renamed for one in plan.planned)
        assert {job.id for job in plan.gone} == jobs.keys() - {row.key for row in rows}
        for row, one in zip(rows, plan.planned, strict=True):
            jobs[row.key] = ImportedJob(one.spec, row.key, rng.random() < 0.3)
        for job in plan.gone:
            del jobs[job.id]
        assert len({job.name for job in jobs.values()}) == len(jobs)
