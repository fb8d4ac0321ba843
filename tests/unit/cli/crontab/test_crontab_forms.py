"""Crontabs from other systems and editors are read as their authors meant them, or refused with the cause."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftsched.cli.crontab.file import parse_crontab
from raftsched.cli.crontab.jobs import name_notes
from raftsched.cli.main import main


def dry_run(text: str, *options: str) -> Result:
    return CliRunner().invoke(
        main, ["crontab", "import", "-", "--dry-run", "--source", "s", "--tz", "UTC", *options], input=text
    )


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "cp1252"])
def test_encoding_and_line_ends_change_nothing(encoding: str, line_end: str) -> None:
    clean = "CRON_TZ=Europe/Berlin\n# täglich\n0 3 * * * /opt/run\n"
    saved = clean.replace("\n", line_end).encode(encoding)
    assert parse_crontab(saved, system=False) == parse_crontab(clean.encode(), system=False)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
def test_utf_16_is_refused_whole(encoding: str) -> None:
    with pytest.raises(ValueError, match="save as UTF-8"):
        parse_crontab("# daily\n0 3 * * * /opt/run\n".encode(encoding), system=False)


@pytest.mark.parametrize(
    ("commands", "asks"),
    [
        (["root cd / && x", "shopapp /opt/poll"], True),
        (["shopapp /opt/poll"], True),
        (["wwwrun poll-shop"], True),
        (["shopapp test -x /a && /a"], True),
        (["myapp run", "myapp sync", "myapp /etc/my.conf", "myapp ~/docs/", "myapp /usr"], False),
        (["npm test -- x", "go test -v"], False),
        (["mon --check"], False),
        (["git [ -x /a ] && /a"], True),
        (["/opt/a", "root /opt/b"], True),
        (["shopapp php x.php", "node /srv/b"], True),
        (["php /srv/artisan", "docker exec x y"], False),
        (["cd /srv && make"], False),
        (["shoptool --all"], False),
        (["/opt/a", "shoptool /srv"], False),
    ],
)
def test_a_user_column_is_noticed_though_its_users_are_unknown_here(commands: list[str], asks: bool) -> None:
    result = dry_run("".join(f"0 1 * * * {command}\n" for command in commands))
    assert (result.exit_code, "is that a user column" in result.stderr) == (2 if asks else 0, asks)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("*/10 * * * * * * /a", '--cron "*/10 * * * * *"'),
        ("0 0 3 * * MON-FRI /a", "six fields"),
        *((f"0 0 3 * * {weekday} /a", "six fields") for weekday in ("1,fri", "Monday", "H", "mon")),
        ("0 9, 17 * * * /a", "without blanks"),
        ("0 3 * * * 2030 /a", "six fields"),
        ('CRON_TZ="Asia/Tokyo" # office\n0 3 * * * /a', "line 1 refused"),
        ("export PATH=/opt\n0 3 * * * a", "without export"),
        ("TZ=Asia/Tokyo 0 3 * * * /a", "TZ=Asia/Tokyo belongs on a line of its own"),
        ('CRON_TZ="UTC" @daily /a', "a line of its own"),
        ("7 25 weekly /a", "anacrontab"),
        ("@monthly 45 cron.monthly nice /a", "anacrontab"),
        ("# nothing", "no schedule line"),
    ],
)
def test_a_file_that_gives_no_job_fails_with_the_cause(text: str, cause: str) -> None:
    result = dry_run(text + "\n")
    assert result.exit_code == 1
    assert "would register" not in result.stdout
    assert cause in result.output


@pytest.mark.parametrize(
    ("text", "note"),
    [
        ("0 1 * * * date +%F\n", "ends before its first %"),
        ("0 1 * * * shopapp poll-shop\n", "if it is a user, give --system"),
        ("-*/15 * * * * /a\n", "leading -"),
        ("0 1 * * * -n /a\n", "option -n"),
        ("~ 0~5 * * * /a\n", "one fixed value"),
        ("CRON_TZ=Asia/Tokyo\n@daily /a\n", "Debian and Ubuntu ignores it"),
        ("TZ=Asia/Tokyo\n@daily /a\n", "only the commands"),
        ("PATH=$PATH:/opt\n@daily a\n", "not expanded"),
        ("@daily /a", "no line end"),
        ("@daily echo a\\\\b\n", "two backslashes"),
    ],
)
def test_a_line_that_may_surprise_is_taken_with_a_note(text: str, note: str) -> None:
    result = dry_run(text)
    assert result.exit_code == 0
    assert note in result.stdout


def test_lines_that_only_resemble_mistakes_get_no_note() -> None:
    crontab = parse_crontab(b"WHEN=0 3 * * *\n0 3 L * * 7z a x\n0 3 * * * tr -d '\r' \\%\n", system=False)
    assert [entry.command for entry in crontab.entries] == ["7z a x", "tr -d '\r' %"]
    assert crontab.refused == crontab.notes == []


@pytest.mark.parametrize(
    ("dialect", "zone", "command"),
    [
        (None, "Asia/Tokyo", r"a\b"),
        ("debian", "", r"a\b"),
        ("cronie", "Asia/Tokyo", r"a\\b"),
        ("busybox", "Asia/Tokyo", r"a\\b%c"),
    ],
)
def test_a_dialect_selects_one_crons_reading(dialect: str | None, zone: str, command: str) -> None:
    (entry,) = parse_crontab(b"CRON_TZ=Asia/Tokyo\n@daily a\\\\b%c\n", system=False, dialect=dialect).entries
    assert (entry.time_zone, entry.command) == (zone, command)


def test_files_that_cron_ignores_are_not_imported_silently() -> None:
    with pytest.raises(ValueError, match="cron skips"):
        name_notes(Path("/etc/cron.d/shop.dpkg-old"), None)
    assert "may never have run" in name_notes(Path("/etc/cron.d/shop.cron"), None)[0].reason
    assert name_notes(Path("/etc/cron.d/shop"), None) == name_notes(Path("/srv/shop.cron"), None) == []


def test_options_decide_whether_a_word_is_a_user() -> None:
    assert dry_run("0 1 * * * shoptool /opt/shop\n", "--user", "ada").exit_code == 0
    assert dry_run("0 1 * * * mon /opt/poll\n", "--system").exit_code == 0
    assert dry_run("0 1 * * * root /opt/shop\n", "--user", "ada").exit_code == 2
