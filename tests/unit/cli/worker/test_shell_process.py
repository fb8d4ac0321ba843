"""Shell commands run as cron would run them, and end with everything they started."""

import asyncio
import contextlib
import ctypes
import math
import os
import pwd
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psutil
import pytest

from raftsched.cli.worker import pam_files, shell_process
from raftsched.cli.worker.shell_process import (
    OUTPUT_TAIL_BYTES,
    CommandStopped,
    Limits,
    UserRefused,
    account_for,
    run_command,
)
from raftsched.client.messages.results import MAX_SMALL_RESULT_BYTES
from raftsched.common.system import Account, own_account
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually

WORK = "echo $$ > pid.new; mv pid.new pid; exec sleep 600"


@pytest.fixture
def account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Account:
    """This process's account, with an empty directory as its home. The system's files are in `etc` below it."""
    monkeypatch.setattr(pam_files, "_ETC", tmp_path / "etc")
    own = own_account()
    return Account(own.name, own.uid, own.gid, str(tmp_path))


def alive(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


async def pid_in(directory: Path) -> int:
    await eventually((directory / "pid").exists)
    return int((directory / "pid").read_text())


async def cancel(running: asyncio.Task) -> None:
    running.cancel()
    await asyncio.wait([running], timeout=DEADLINE_S)
    assert running.cancelled()


async def test_a_command_runs_in_its_home_with_the_small_environment_of_cron(account: Account) -> None:
    end = await run_command("pwd; env | cut -d= -f1 | sort | tr '\\n' ' '", account=account)
    place, names = end.output_tail.decode().splitlines()
    assert end.status == 0
    assert place == account.home
    assert set(names.split()) - {"_", "OLDPWD", "SHLVL"} == {"HOME", "LOGNAME", "PATH", "PWD", "SHELL", "USER"}


async def test_crontab_settings_change_the_environment_but_not_the_name(account: Account) -> None:
    environment = {"A": "b c", "LOGNAME": "somebody", "USER": "somebody", "PATH": "/nowhere:/usr/bin:/bin"}
    end = await run_command('echo "$A/$LOGNAME/$USER/$PATH"', account=account, environment=environment)
    assert end.output_tail.decode() == f"b c/{account.name}/{account.name}/{environment['PATH']}\n"


async def test_ubuntus_path_reaches_a_command_unchanged(account: Account, tmp_path: Path) -> None:
    path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/games:/usr/local/games:/snap/bin"
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/environment").write_text(f'PATH="{path}"\n')
    assert (await run_command("echo $PATH", account=account)).result().decode() == f"{path}\n"


async def test_a_command_gets_the_systems_variables_and_limits(account: Account, tmp_path: Path) -> None:
    (etc := tmp_path / "etc").joinpath("security").mkdir(parents=True)
    (etc / "environment").write_text("A=system\nB=system\nPATH=.:$PATH:/nowhere\nUSER=somebody\n")
    # Not even root can have that many files.
    lines = ("- nofile 9999999999", "soft nofile 300", "hard cpu 2", "- priority 19")
    (etc / "security/limits.conf").write_text("".join(f":{account.uid} {line}\n" for line in lines))
    command = "echo $A $B $PATH $USER; ulimit -Sn; ulimit -St; nice"
    end = await run_command(command, account=account, environment={"B": "own"})
    assert end.result().decode().split() == [
        "system",
        "own",
        f"/nowhere:{shell_process.DEFAULT_PATH}",
        account.name,
        "300",
        "120",
        "19",
    ]


async def test_a_secret_is_masked_although_the_other_stream_interrupts_it(account: Account, tmp_path: Path) -> None:
    command = "printf 'a hun'; printf 'b hun' >&2; until [ -e go ]; do sleep 0.02; done; echo ter2; echo ter2 >&2"
    chunks: list[bytes] = []
    running = asyncio.create_task(
        run_command(command, account=account, secrets=[b"hunter2"], separates_stderr=True, on_output=chunks.append)
    )
    await eventually(lambda: len(chunks) == 2)
    (tmp_path / "go").touch()
    end = await running
    assert (sorted(end.result().split()), end.stderr_tail) == ([b"***", b"***", b"a", b"b"], b"b ***\n")


async def test_a_flood_of_output_does_not_displace_standard_error(account: Account) -> None:
    command = "yes | head -c 2000000; echo why >&2; yes | head -c 2000000"
    end = await run_command(command, account=account, separates_stderr=True)
    assert (end.stderr_tail, end.output_bytes) == (b"why\n", 4_000_004)


async def test_the_shell_of_the_crontab_runs_the_command(account: Account, tmp_path: Path) -> None:
    shell = tmp_path / "shell"
    shell.write_text('#!/bin/sh\necho "$0 got: $1 $2"\n')
    shell.chmod(0o755)
    end = await run_command("anything", account=account, environment={"SHELL": str(shell)})
    assert end.output_tail.decode() == f"{shell} got: -c anything\n"


async def test_the_input_reaches_the_command_and_may_be_ignored(account: Account) -> None:
    assert (await run_command("cat", account=account, stdin="a\nb\n")).output_tail == b"a\nb\n"
    assert (await run_command("true", account=account, stdin="x" * 1_000_000)).status == 0
    assert (await run_command("cat", account=account)).output_tail == b""


async def test_a_failure_is_reported_with_the_tail_of_the_output(account: Account) -> None:
    end = await run_command("echo out; echo why >&2; exit 3", account=account)
    assert end.describe() == "exit status 3, output:\nout\nwhy"


async def test_of_long_output_the_end_is_kept(account: Account) -> None:
    end = await run_command("yes line | head -c 300000; echo the end; exit 1", account=account)
    assert end.output_bytes == 300_000 + len("the end\n")
    assert len(end.output_tail) == OUTPUT_TAIL_BYTES
    assert end.describe().startswith("exit status 1, the end of its output:\n")
    assert end.describe().endswith("the end")


async def test_death_by_a_signal_is_reported(account: Account) -> None:
    assert (await run_command("kill -9 $$", account=account)).describe() == "killed by SIGKILL, no output"


async def test_a_daemon_left_behind_neither_blocks_the_run_nor_is_killed(account: Account, tmp_path: Path) -> None:
    end = await asyncio.wait_for(run_command("sleep 600 & echo $! > pid", account=account), DEADLINE_S)
    pid = int((tmp_path / "pid").read_text())
    assert end.status == 0
    assert alive(pid)
    os.kill(pid, 9)


@pytest.mark.parametrize("separates", [False, True])
async def test_a_daemon_left_behind_may_keep_writing(account: Account, tmp_path: Path, separates: bool) -> None:
    command = "(until [ -e over ]; do sleep 0.05; done; echo line; head -c 200000 /dev/zero >&2 && touch alive) &"
    end = await asyncio.wait_for(run_command(command, account=account, separates_stderr=separates), DEADLINE_S)
    assert end.status == 0
    (tmp_path / "over").touch()
    await eventually((tmp_path / "alive").exists)


async def test_cancelling_ends_the_command_and_everything_it_started(account: Account, tmp_path: Path) -> None:
    running = asyncio.create_task(run_command("sleep 600 & echo $! > pid.new; mv pid.new pid; wait", account=account))
    pid_file = tmp_path / "pid"
    await eventually(pid_file.exists)
    pid = int(pid_file.read_text())
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await eventually(lambda: not alive(pid))


@pytest.mark.parametrize("turns", [1, 2, 4])
async def test_a_command_that_is_cancelled_during_its_start_leaves_nothing(
    account: Account, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, turns: int
) -> None:
    started, popen = asyncio.Event(), subprocess.Popen
    monkeypatch.setattr(subprocess, "Popen", lambda *given, **named: started.set() or popen(*given, **named))
    running = asyncio.create_task(run_command("sleep 600 & echo $! > new; mv new pid; wait", account=account))
    await started.wait()
    for _ in range(turns - 1):
        await asyncio.sleep(0)
    await cancel(running)
    assert not (tmp_path / "pid").exists() or not alive(await pid_in(tmp_path))


@pytest.mark.parametrize(
    "command",
    [
        "timeout 1h sh work; true",
        "setsid sh work; true",
        "(env -i setsid nohup sh work >/dev/null 2>&1 &); sleep 600",
        "bash -c 'set -m; sh work & wait'; true",
        "setsid sh work & until [ -e pid ]; do sleep 0.01; done; kill -STOP $! $$",
    ],
)
@pytest.mark.parametrize("trap", ["", "trap '' TERM"])
async def test_no_descendant_is_left_when_a_cancelled_command_returns(
    account: Account, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, trap: str
) -> None:
    monkeypatch.setattr(shell_process, "STOP_GRACE_S", EXPIRING_S if trap else 600.0)
    (tmp_path / "work").write_text(f"{trap}\n{WORK}")
    running = asyncio.create_task(run_command(command, account=account))
    pid = await pid_in(tmp_path)
    await cancel(running)
    assert not alive(pid)


async def test_without_a_process_table_the_process_group_is_stopped(
    account: Account, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.common.system.process_table", lambda: None)
    running = asyncio.create_task(run_command(WORK, account=account))
    pid = await pid_in(tmp_path)
    await cancel(running)
    assert not alive(pid)


async def test_the_supervisor_stops_a_command_at_the_end_of_its_lease(account: Account, tmp_path: Path) -> None:
    limits = Limits(lambda: time.monotonic() if (tmp_path / "pid").exists() else math.inf)
    with pytest.raises(CommandStopped, match="lease was not renewed"):
        await run_command(f"trap '' TERM; {WORK}", account=account, limits=limits)
    assert not alive(await pid_in(tmp_path))


async def test_the_supervisor_enforces_the_run_timeout(account: Account) -> None:
    with pytest.raises(CommandStopped, match="run timeout"):
        await run_command("sleep 600", account=account, limits=Limits(timeout_at_s=time.monotonic() + EXPIRING_S))


async def test_a_command_does_not_start_after_the_end_of_its_lease(account: Account, tmp_path: Path) -> None:
    with pytest.raises(CommandStopped):
        await run_command("touch begun", account=account, limits=Limits(lambda: 0.0))
    assert not (tmp_path / "begun").exists()


async def test_a_command_ends_with_its_supervisor(account: Account, tmp_path: Path) -> None:
    running = asyncio.create_task(run_command(WORK, account=account))
    pid = await pid_in(tmp_path)
    supervisor = psutil.Process(pid).parent()
    # The supervisor closes its standard output once it has reported the start.
    await eventually(lambda: os.readlink(f"/proc/{supervisor.pid}/fd/1") == os.devnull)
    supervisor.kill()
    with pytest.raises(CommandStopped, match="supervisor process was killed"):
        await running
    await eventually(lambda: not alive(pid))


async def test_a_missing_shell_is_reported(account: Account) -> None:
    with pytest.raises(OSError, match=r"No such file.*/no/shell"):
        await run_command("true", account=account, environment={"SHELL": "/no/shell"})


async def test_a_command_inherits_no_descriptor_and_gets_sigpipe(account: Account, tmp_path: Path) -> None:
    record = os.open(tmp_path, os.O_RDONLY)
    end = await run_command("ls /proc/self/fd; yes | head -1", account=account, limits=Limits(record=record))
    os.close(record)
    assert end.result().split() == [b"0", b"1", b"2", b"3", b"y"]


async def test_secrets_are_masked_before_the_output_is_cut(account: Account) -> None:
    chunks: list[bytes] = []
    command = "yes pwZ | head -n 30000; printf pw"
    end = await run_command(command, account=account, secrets=[b"pwZ"], on_output=chunks.append)
    assert b"".join(chunks) == b"***\n" * 30_000 + b"pw"
    assert b"Z" not in end.result() + end.output_tail


async def test_only_the_ends_of_a_flood_are_masked(account: Account, monkeypatch: pytest.MonkeyPatch) -> None:
    # The first pause in masking lasts until the output ends. The gap then ends inside a secret.
    monkeypatch.setattr(shell_process, "_MASKING_PAUSE_FACTOR", 1e12)
    secret, chunks = "s3cret" * 20, []
    command = f"yes {secret} | head -n 50000; echo end"
    end = await run_command(command, account=account, secrets=[secret.encode()], on_output=chunks.append)
    assert set(b"".join(chunks).split()) == {b"***", b"end"}
    assert len(b"".join(chunks)) < 100_000
    assert end.result().startswith(b"[the end of ")
    assert end.result().endswith(b"***\nend\n")


async def test_a_command_that_ignores_sigterm_is_killed(
    account: Account, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftsched.cli.worker.shell_process.STOP_GRACE_S", EXPIRING_S)
    command = "trap '' TERM; echo $$ > pid.new; mv pid.new pid; while :; do sleep 0.1; done"
    running = asyncio.create_task(run_command(command, account=account))
    await eventually((tmp_path / "pid").exists)
    pid = int((tmp_path / "pid").read_text())
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await eventually(lambda: not alive(pid))


async def test_the_children_of_a_cancelled_command_get_time_to_clean_up(
    account: Account, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shell_process, "STOP_GRACE_S", DEADLINE_S)
    script = "trap 'sleep 0.3; touch clean; exit' TERM; touch begun; while :; do sleep 0.05; done"
    (tmp_path / "script").write_text(script)
    running = asyncio.create_task(run_command("sh ./script; echo ended", account=account))
    await eventually((tmp_path / "begun").exists)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert (tmp_path / "clean").exists()


async def test_a_worker_as_pid_1_does_not_wait_for_zombies(
    account: Account, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shell_process, "STOP_GRACE_S", 60.0)
    prctl, set_child_subreaper = ctypes.CDLL(None).prctl, 36
    # This process becomes a subreaper, so that it inherits orphans as PID 1 would.
    assert prctl(set_child_subreaper, 1, 0, 0, 0) == 0
    try:
        running = asyncio.create_task(run_command("sleep 600 & touch begun; wait", account=account))
        await eventually((tmp_path / "begun").exists)
        running.cancel()
        _, late = await asyncio.wait([running], timeout=DEADLINE_S)
        assert not late
    finally:
        prctl(set_child_subreaper, 0, 0, 0, 0)


async def test_a_worker_that_ends_leaves_no_command_behind(account: Account, tmp_path: Path) -> None:
    command = "trap '' TERM; echo $$ > pid.new; mv pid.new pid; while :; do sleep 0.1; done"
    running = asyncio.create_task(run_command(command, account=account))
    await eventually((tmp_path / "pid").exists)
    pid = int((tmp_path / "pid").read_text())
    # The worker's pool of runners cancels in the same way: once, and again two seconds later.
    for _ in range(2):
        running.cancel()
        await asyncio.sleep(0.1)
    with pytest.raises(asyncio.CancelledError):
        await running
    try:
        await eventually(lambda: not alive(pid))
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, 9)


async def test_without_a_home_a_command_runs_in_an_empty_directory(account: Account) -> None:
    lost = Account(account.name, account.uid, account.gid, f"{account.home}/gone")
    end = await run_command("pwd; echo $HOME; ls -A", account=lost)
    directory, home = end.result().decode().splitlines()
    assert (end.status, home) == (0, lost.home)
    assert not await asyncio.to_thread(os.path.exists, directory)


async def test_the_path_has_the_sbin_directories(account: Account) -> None:
    assert {b"/usr/sbin", b"/sbin"} <= set((await run_command("echo $PATH", account=account)).result().split(b":"))


async def test_long_output_is_cut_to_fit_a_result_and_stays_text(account: Account) -> None:
    result = (await run_command("yes €€€ | head -n 10000; echo end", account=account)).result()
    assert MAX_SMALL_RESULT_BYTES - 3 <= len(result) <= MAX_SMALL_RESULT_BYTES
    assert result.decode().startswith("[the end of 100,004 bytes of output]\n")
    assert result.endswith(b"end\n")


def test_no_user_or_the_workers_user_selects_the_workers_account() -> None:
    own = own_account()
    assert account_for(None) == own
    assert account_for(own.name) == own


def test_another_user_is_refused_unless_root(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.common.system.own_account", lambda: Account("worker", 12_345, 12_345, "/"))
    with pytest.raises(UserRefused, match="is for user root, but this shell worker runs as worker"):
        account_for("root")


@pytest.mark.suite("long")
@pytest.mark.skipif(os.geteuid() != 0, reason="not running as root, which a job under another user needs")
async def test_root_becomes_the_user_with_its_groups_only() -> None:
    entry = pwd.getpwnam("nobody")
    nobody = account_for("nobody")
    assert (nobody.uid, nobody.gid) == (entry.pw_uid, entry.pw_gid)
    end = await run_command("id -u; id -G; echo $LOGNAME", account=nobody, environment={"HOME": "/"})
    assert end.output_tail.decode().split() == [str(entry.pw_uid), str(entry.pw_gid), "nobody"]


@pytest.mark.suite("long")
@pytest.mark.skipif(os.geteuid() != 0, reason="not running as root, which a job under another user needs")
def test_a_command_enters_a_home_that_root_cannot() -> None:
    program = (
        "import asyncio, sys; from raftsched.cli.worker.shell_process import account_for, run_command;"
        "run = run_command('pwd', account=account_for('nobody'), environment={'HOME': sys.argv[1]});"
        "print(asyncio.run(run).result().decode())"
    )
    # Without these capabilities, root obeys permissions, as on NFS with root_squash.
    squashed = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        os.chown(home, pwd.getpwnam("nobody").pw_uid, -1)
        assert subprocess.check_output([*squashed, sys.executable, "-c", program, home], text=True).strip() == home


@pytest.mark.suite("long")
@pytest.mark.skipif(os.geteuid() != 0, reason="not running as root, which a job under another user needs")
def test_a_user_this_machine_does_not_know_is_refused() -> None:
    with pytest.raises(UserRefused, match="no user no-such-user on this machine"):
        account_for("no-such-user")


@pytest.mark.parametrize("lines", [1, 3_000, 10_000])
async def test_a_result_hides_the_password_of_a_url(account: Account, lines: int) -> None:
    end = await run_command(f"yes 'pg://shop:Z@db/shop' | head -n {lines}; printf '\\377'", account=account)
    assert end.result().endswith(b"pg://shop:***@db/shop\n\xff")
    assert b"Z" not in end.result()
    assert len(end.result()) <= MAX_SMALL_RESULT_BYTES
