"""An argument of digits, which may be an id or a name, selects either the intended job or none."""

from tests.unit.cli.conftest import CommandLine


def test_a_name_of_digits_never_reaches_another_job(cli: CommandLine) -> None:
    def create(*options: str) -> int:
        return cli.document("job", "create", "h", "--cron", "@yearly", "--queue", "digits", *options)["id"]

    other = create()
    word = f"00{other}"
    order, twin = create("--name", word, "--namespace", "digits"), create("--name", word)
    assert cli.document("job", "get", word, "--namespace", "digits")["id"] == order
    assert cli.document("job", "pause", word, "--namespace", "digits")["id"] == order
    for line, field in (
        (f"job cancel {word}", "by"),
        (f"job retry {word}", "by"),
        (f"job pause {word} --namespace default", "by"),
        (f"job create h --depends-on {word}", "by"),
        (f"job pause {other} --namespace digits", "namespace"),
    ):
        code, error = cli.failure(*line.split())
        assert (code, error["field"]) == (2, field), line
    for line in (
        f"job get {other} --namespace digits",
        f"backfill list {other} --namespace digits",
        f"execution list --job {other} --namespace digits",
    ):
        result = cli.run(*line.split())
        assert result.exit_code == 2, line
    assert cli.document("job", "get", word, "--namespace", "default")["id"] == other
    cli.text("execution", "list", "--job", str(other), "--namespace", "default")
    cli.text("execution", "cancel", "--job", str(other), "--dry-run")
    assert cli.document("job", "get", word)["id"] == other
    assert cli.document("--by", "id", "job", "cancel", word)["id"] == other
    assert cli.document("--by", "name", "job", "cancel", word)["id"] == twin
