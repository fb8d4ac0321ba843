"""The import accepts any command, and masks the secrets in its report."""

import pytest
from click.testing import CliRunner

from raftsched.cli.main import main


def output_of(text: str, *options: str) -> str:
    arguments = ["crontab", "import", "-", "--dry-run", "--source", "s", "--tz", "UTC", "--user-format", *options]
    return CliRunner().invoke(main, arguments, input=f"{text}\n@daily x\n").output


@pytest.mark.parametrize(
    "text",
    [
        "PGPASSWORD=hunter2",
        "MYSQL_PWD = hunter2",
        "AWS_SECRET_ACCESS_KEY='/hunter2/Xy+z'",
        "DATABASE_URL=postgres://ann:p@hunter2@db/shop",
        "@daily pg_dump postgres://ann:a/hunter2@db/shop",
        "@daily pg_dump postgres://ann@server:hunter2@db/shop",
        "@daily PGPASSWORD='a hunter2' pg_dump +%F",
        '@daily sh -c "API_KEY=hunter2 sync"',
        "@daily docker run --env=DB_PASS=hunter2 x",
        "@daily curl 'https://example.com/run?a=1&token=hunter2'",
        "@daily curl -su ann:hunter2 https://example.com",
        "@daily curl -H 'Authorization: Bearer hunter2' https://example.com",
        "@daily mysqldump -uroot -phunter2 shop",
        "@daily restic --password hunter2",
        "@daily upload --key hunter2Xk81Lq0z",
        "@daily redis-cli -a hunter2 save",
        "@daily sshpass -p hunter2 ssh x",
        "SLACK=https://hooks.slack.com/services/T0/B0/hunter2",
        "@daily git pull https://ghp_hunter2hunter2@example.com/shop",
        f"@daily raftsched backup -t rst_{'0' * 64}",
    ],
)
def test_a_password_is_accepted_and_masked(text: str) -> None:
    for output in (output_of(text), output_of(text, "--json")):
        assert "would register" in output
        assert "hunter2" not in output


@pytest.mark.parametrize(
    "text",
    ['PGPASSWORD="a hunter2', "export TOKEN=hunter2", "DB_PASS = hunter2 0 3 * * * a", "0 3 * * PGPASSWORD=hunter2 a"],
)
def test_a_refused_line_is_masked_too(text: str) -> None:
    for output in (output_of(text), output_of(text, "--json")):
        assert "refused" in output
        assert "hunter2" not in output
