"""A host's worker as a service: its files, its command line and its systemd unit."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from raftsched.cli.host.host_file import PUBLIC, SECRET, HostFile, replacing
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.worker.env_files import BadEnvFile, EnvFiles
from raftsched.common import system

NAME = "raftsched-host"
# Cron has no limit. This one stays within the usual 1,024 file descriptors, of which each command takes three.
_CONCURRENCY = 250
_PROGRAM = (sys.executable, "-P", "-m", "raftsched")

_UNIT = """\
# Written by `raftsched host install`, which overwrites changes. To change a setting, run: systemctl edit {name}
[Unit]
Description=raftsched shell worker
Wants=network-online.target
After=network-online.target remote-fs.target nss-user-lookup.target
StartLimitIntervalSec=0

[Service]
# There is no sandbox, because crontabs use other users, sudo and the real /tmp.
User={user}
Environment={variable}
ExecStart={command}
ExecReload=/bin/kill -HUP $MAINPID
StateDirectory={name}
StateDirectoryMode=0700
SyslogIdentifier={name}
# A stop ends only the main process. The worker is its child, and lets the running commands finish.
KillMode=process
# A command that runs out of memory must not stop the service.
OOMPolicy=continue
Restart=always
RestartSec=2

[Install]
WantedBy=multi-user.target
"""
_SECRETS = """\
# NAME=VALUE lines for the commands of EVERY user. The values are masked in the commands' output.
# Put the secrets of one user in users/USER.env.
"""


class Service:
    """The service's files below `root`. They name each other by their full paths, so they work where they are."""

    def __init__(self, host: HostFile, root: Path) -> None:
        self._host = host
        # A node on the same machine has /etc/raftsched and /var/lib/raftsched, which belong to its own user.
        self.directory = root / "etc" / NAME
        self.unit = root / "etc" / "systemd" / "system" / f"{NAME}.service"
        self.secrets = self.directory / "secrets.env"
        self.user_secrets = self.directory / "users"
        self._state = root / "var" / "lib" / NAME
        self._token = self.directory / "token"

    def installed_user(self) -> str | None:
        """Returns the user of an earlier installation. Raises OSError."""
        found = re.search(r"^User=(.+)$", self.unit.read_text(), re.MULTILINE) if self.unit.exists() else None
        return found[1] if found else None

    def check(self, account: system.Account) -> None:
        """Raises Failure if the worker could not start, so that a restart does not replace a working one.

        Logs a warning about each environment file with a bad line.
        """
        try:
            EnvFiles([self.secrets] if self.secrets.exists() else [], self.user_secrets).check()
        except BadEnvFile as error:
            raise Failure(str(error), exit_code=USAGE, advice="correct the file, and repeat this command") from None
        if system.own_account().uid == 0 and account.uid != 0 and not _can_run_worker(account):
            advice = "install the package where that user can read it, and with a Python that the user can run"
            raise Failure(f"the user {account.name} cannot run {shlex.join(_PROGRAM)}", exit_code=USAGE, advice=advice)

    def write(self, account: system.Account) -> None:
        """Writes or replaces all files, except for existing secrets. Raises OSError."""
        for directory in (self.directory, self.unit.parent, self._state):
            directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        # The directory keeps its owner, so that a command of `account` cannot plant a link there for root to follow.
        self.directory.chmod(0o755)
        self._state.chmod(0o700)
        files = {self._token: f"{self._host.token}\n"} | {path: text for _, path, text in self._tls_files()}
        for path, text in files.items():
            with replacing(path, SECRET, account) as write:
                write(text)
        if not self.secrets.exists():
            with replacing(self.secrets, SECRET) as write:
                write(_SECRETS)
        system.give_to(account, str(self.secrets))
        self.user_secrets.mkdir(mode=0o700, exist_ok=True)
        self.user_secrets.chmod(0o700)
        system.give_to(account, str(self.user_secrets))
        system.give_directories_to(account, self._state)
        command = " ".join(_unit_word(word).replace("$", "$$") for word in self._command("--drain-in-background"))
        variable = _unit_word(f"RAFTSCHED_TOKEN_FILE={self._token}")
        with replacing(self.unit, PUBLIC) as write:
            write(_UNIT.format(name=NAME, user=account.name, variable=variable, command=command))

    def shell_command(self) -> str:
        """Returns a command that runs the worker without systemd."""
        # A token in the shell's environment would override the file.
        return shlex.join(["env", "-u", "RAFTSCHED_TOKEN", f"RAFTSCHED_TOKEN_FILE={self._token}", *self._command()])

    def _command(self, *further: str) -> list[str]:
        host = self._host
        return [
            *_PROGRAM,
            *(f"--tls-{part}={path}" for part, path, _ in self._tls_files()),
            *("worker", "--shell", f"--name={host.name}"),
            *(f"--queue={queue}" for queue in host.queues),
            *(f"--node={node}" for node in host.nodes),
            *(f"--env-file={self.secrets}", f"--user-env-dir={self.user_secrets}", f"--state-dir={self._state}"),
            *(f"--concurrency={_CONCURRENCY}", "--grace=365d", *further),
        ]

    def _tls_files(self) -> list[tuple[str, Path, str]]:
        """Returns the name, the path and the text of each part of the TLS credentials."""
        parts = {"authority": self._host.authority, "certificate": self._host.certificate, "key": self._host.key}
        return [(part, self.directory / f"{part}.pem", text) for part, text in parts.items() if text]


def _can_run_worker(account: system.Account) -> bool:
    options = {"cwd": "/", "env": {"HOME": account.home}, **system.switch_to(account)}
    try:
        done = subprocess.run([*_PROGRAM, "worker", "--help"], capture_output=True, check=False, **options)
    except PermissionError:
        return False
    return done.returncode == 0


def has_systemd() -> bool:
    """Whether systemd manages this machine's services; see sd_booted(3)."""
    return Path("/run/systemd/system").is_dir()


def start() -> None:
    """Enables the service, and starts or restarts it. Raises Failure or OSError."""
    for arguments in (["daemon-reload"], ["enable", NAME], ["restart", NAME]):
        done = subprocess.run(["systemctl", *arguments], capture_output=True, text=True, check=False)
        if done.returncode:
            message = f"systemctl {' '.join(arguments)} failed: {done.stderr.strip()}"
            raise Failure(message, advice=f"see the log with: journalctl -u {NAME}")


def _unit_word(word: str) -> str:
    """Quotes one word for a unit file; see systemd.syntax(7)."""
    escaped = re.sub(r'["\\\x00-\x1f]', lambda found: f"\\x{ord(found[0]):02x}", word).replace("%", "%%")
    return escaped if re.fullmatch(r"[\w/.:=\[\]-]+", escaped) else f'"{escaped}"'
