"""Tests the crontab parser: which lines it accepts, how it interprets them, and why it refuses others."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.cli.crontab.file import Crontab, parse_crontab, split_percent


def read(text: str, *, system: bool = False) -> Crontab:
    return parse_crontab(text.encode(), system=system)


def only_refusal(text: str, *, system: bool = False) -> str:
    crontab = read(text, system=system)
    assert crontab.entries == []
    assert len(crontab.refused) == 1
    return crontab.refused[0].reason


def test_a_user_crontab_line_is_schedule_and_command() -> None:
    (entry,) = read("5 4 * * sun  echo  'two  blanks'  \n").entries
    assert (entry.line, entry.expression, entry.user, entry.command) == (1, "5 4 * * sun", None, "echo  'two  blanks'")
    assert (entry.stdin, entry.time_zone, entry.environment) == ("", "", {})


def test_a_system_crontab_line_has_a_user_before_the_command() -> None:
    (entry,) = read("17 *\t* * *\troot\tcd / && run-parts x", system=True).entries
    assert (entry.expression, entry.user, entry.command) == ("17 * * * *", "root", "cd / && run-parts x")


def test_comments_and_blank_lines_are_numbered_but_ignored() -> None:
    crontab = read("# one\n\n   # three\n\t\n0 0 * * * true # part of the command\n")
    (entry,) = crontab.entries
    assert (entry.line, entry.command) == (5, "true # part of the command")
    assert crontab.refused == []


def test_a_setting_applies_only_to_later_lines() -> None:
    first, second = read("0 0 * * * a\nX=1\nCRON_TZ=Europe/Berlin\n0 0 * * * b\n").entries
    assert (first.environment, first.time_zone) == ({}, "")
    assert (second.environment, second.time_zone) == ({"X": "1", "CRON_TZ": "Europe/Berlin"}, "Europe/Berlin")


def test_tz_changes_only_the_environment() -> None:
    (entry,) = read("TZ=Asia/Tokyo\n0 0 * * * a").entries
    assert (entry.time_zone, entry.environment) == ("", {"TZ": "Asia/Tokyo"})


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("A=b", "A", "b"),
        ("A = b c  ", "A", "b c"),
        ('A="  b "', "A", "  b "),
        ("A = '  b \" ' ", "A", '  b " '),
        ("A=", "A", ""),
        ('MAILTO=""', "MAILTO", ""),
        ('"A" = b', "A", "b"),
        ("'A'=b", "A", "b"),
        ("A=b=c", "A", "b=c"),
        ("A=it's", "A", "it's"),
        ("A=$HOME/bin", "A", "$HOME/bin"),
    ],
)
def test_settings_are_read_with_their_quotes_and_blanks(line: str, name: str, value: str) -> None:
    (entry,) = read(f"{line}\n* * * * * x").entries
    assert entry.environment == {name: value}


def test_a_command_that_assigns_is_a_command() -> None:
    (entry,) = read("*/5 * * * * A=b cmd").entries
    assert entry.command == "A=b cmd"


@pytest.mark.parametrize(
    ("nickname", "expression"),
    [
        ("@yearly", "0 0 1 1 *"),
        ("@annually", "0 0 1 1 *"),
        ("@monthly", "0 0 1 * *"),
        ("@weekly", "0 0 * * 0"),
        ("@daily", "0 0 * * *"),
        ("@midnight", "0 0 * * *"),
        ("@hourly", "0 * * * *"),
    ],
)
def test_shorthands_expand_to_their_expressions(nickname: str, expression: str) -> None:
    (entry,) = read(f"{nickname} root cmd", system=True).entries
    assert (entry.expression, entry.user, entry.command) == (expression, "root", "cmd")


@pytest.mark.parametrize(
    ("written", "command", "stdin"),
    [
        ("date", "date", ""),
        ("date +\\%s", "date +%s", ""),
        ("mail joe%Joe,%%Where are your kids?%", "mail joe", "Joe,\n\nWhere are your kids?\n"),
        ("cat%one\\%two", "cat", "one%two\n"),
        ("cat%", "cat", ""),
        ("cat%%", "cat", "\n"),
        (r"printf 'a\nb'%x\y", r"printf 'a\nb'", "x\\y\n"),
        (r"echo \\%in", "echo \\", "in\n"),
        ("echo \\", "echo \\", ""),
    ],
)
def test_percent_signs_split_off_the_input(written: str, command: str, stdin: str) -> None:
    assert split_percent(written) == (command, stdin)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("@reboot cmd", "does not boot"),
        ("@every_minute cmd", "unknown schedule @every_minute"),
        ("@daily", "there is no command"),
        ("* * * *", "five fields, this line has 4"),
        ("* * * * *", "there is no command after the schedule"),
        ("* * * * * %in", "the command is empty"),
        ("hello world", "may not begin with 'hello'"),
        ("A='b", "the quote that begins the value of A is not closed"),
        ("A='b' # why", "text after the quoted value of A"),
    ],
)
def test_an_invalid_line_is_refused_with_the_reason(line: str, reason: str) -> None:
    assert reason in only_refusal(line)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("* * * * * root", "no command after the user name"),
        ("* * * * * [ -x /a ] && b", "expected a user name after the schedule, found '['"),
    ],
)
def test_a_system_line_without_user_or_command_is_refused(line: str, reason: str) -> None:
    assert reason in only_refusal(line, system=True)


def test_a_refused_line_is_numbered_and_other_lines_are_accepted() -> None:
    crontab = read("0 0 * * * a\n@reboot b\n0 1 * * * c\n")
    assert [entry.line for entry in crontab.entries] == [1, 3]
    assert [(remark.line, remark.text) for remark in crontab.refused] == [(2, "@reboot b")]


def test_bytes_that_are_not_utf8_spoil_their_line_only() -> None:
    crontab = parse_crontab(b"0 0 * * * echo \xff\n0 0 * * * b\n", system=False)
    assert [entry.line for entry in crontab.entries] == [2]
    assert "UTF-8" in crontab.refused[0].reason


def test_dos_line_ends_are_not_part_of_the_command() -> None:
    (entry,) = read("0 0 * * * a\r\n").entries
    assert entry.command == "a"


def test_a_nul_byte_refuses_the_file() -> None:
    with pytest.raises(ValueError, match="line 2 is not UTF-8 text"):
        read("0 0 * * * a\n0 0 * * * a\0b\n")


def test_mailto_is_noted_unless_it_is_empty() -> None:
    assert "not mailed" in read("MAILTO=root\n").notes[0].reason
    assert read('MAILTO=""\n').notes == []


@given(st.binary(max_size=200).map(lambda content: content.replace(b"\0", b" ")), st.booleans())
def test_no_input_breaks_the_reader(content: bytes, system: bool) -> None:
    crontab = parse_crontab(content, system=system)
    for entry in crontab.entries:
        assert len(entry.expression.split()) == 5
        assert entry.command.strip()
        assert bool(entry.user) == system


_WORDS = (
    "*",
    "* * * * *",
    "@daily",
    "0",
    "1-5/2",
    "mon",
    "~",
    "A=",
    "CRON_TZ=",
    '"',
    "%",
    "\\",
    "-n",
    "root",
    "#",
    "\n",
)


@given(st.lists(st.sampled_from(_WORDS), max_size=12), st.booleans())
def test_the_printed_text_of_an_entry_reads_back(words: list[str], system: bool) -> None:
    content = " ".join(["5 4 * * *", *words]).encode()
    for entry in parse_crontab(content, system=system).entries:
        (again,) = parse_crontab(entry.text.encode(), system=system).entries
        assert replace(again, line=entry.line, environment=entry.environment, time_zone=entry.time_zone) == entry


def test_a_file_past_a_limit_is_refused_as_a_whole() -> None:
    with pytest.raises(ValueError, match="120,000 lines"):
        parse_crontab(b"@daily x\n" * 120_001, system=False)
    with pytest.raises(ValueError, match="128 MiB at line 1343"):
        parse_crontab(b"A=%s\n" % (b"x" * 100_000) + b"@daily x\n" * 2_000, system=False)
