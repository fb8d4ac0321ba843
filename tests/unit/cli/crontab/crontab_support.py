"""The sample crontabs with the lines that they are expected to give, and helpers that run an import."""

import getpass
import json
from pathlib import Path
from typing import Any

from tests.unit.cli.conftest import CommandLine

DIRECTORY = Path(__file__).parent / "data" / "crontabs"
USER = getpass.getuser()

# File -> (line, schedule, user, beginning of the command) of each line that is not a comment.
LINES = {
    "bakery": [
        (5, "11 * * * *", "root", "cd / && oven"),
        (6, "40 4 * * 7", "root", "test -x /usr/sbin/night-shift || {"),
        (7, "35 3 * * 0", "root", "test -e /run/bakery/closed || BATCH=2"),
        (8, "48 5 1 * *", "baker", "command -v flour > /dev/null"),
    ],
    "ferry": [
        (6, "07,37 * * * *", "ferry-ops", '[ -r "$SETTINGS" ]'),
        (7, "3-53/10 6-22 * * *", "www-data", "if [ ! -d"),
    ],
    "museum": [
        (2, "12 */6 * * *", "curator", "test \\! -e"),
        (3, "44 02 * * 1", "root", "[ $(date +%d) -lt 8 ]"),
        (4, "*/20 * * * *", "www-data", "pages=$({ cat"),
    ],
    "switched-off": [],
}
# File -> (line, reason) of each refused line.
REFUSED = {"ferry": [(5, "@reboot")]}


def written(directory: Path, text: str) -> str:
    file = directory / "tab"
    file.write_text(text)
    return str(file)


def outcomes(document: dict[str, Any]) -> dict[int, str]:
    return {line["line"]: line["outcome"] for line in document["lines"]}


def imported(cli: CommandLine, *arguments: str, code: int = 0, user: str | None = USER, tz: str | None = "UTC") -> Any:
    options = [f"--{name}={value}" for name, value in (("user", user), ("tz", tz)) if value]
    result = cli.run("--json", "crontab", "import", *options, *arguments)
    assert result.exit_code == code, (result.output, result.exception)
    return json.loads(result.stdout)
