"""The execution's page shows a command's output live, as text, in a log of bounded size that can be searched."""

import shlex
import sys
from pathlib import Path

from playwright.sync_api import expect

from tests.dashboard.shop import Shop
from tests.dashboard.visitor import Visitor
from tests.waiting import until

SCRIPT = r"""
await() { until test -e "$1"; do sleep 0.05; done; }
test -e retried && { echo second attempt; exit; }
printf '<b>bold</b> \342\200\256 \033]0;title\007\n 10%%\r 50%%\r100%%\n'
for colour in 30 31 32 33 34 35 36 37 '38;5;208' '1;48;2;0;0;0'; do printf '\033[%sm%s\033[0m ' $colour $colour; done
echo; seq 100
await more; echo more lines
await end; seq -f '%0100.0f' 20000; echo the end; touch retried; exit 1
"""
IS_AT_END = "log => log.scrollHeight - log.scrollTop - log.clientHeight < 8"


def test_a_running_command_is_followed(visitor: Visitor, shop: Shop, name: str, tmp_path: Path) -> None:
    options = "--shell", f"--name={name}", f"--queue={name}", f"--node={shop.cluster.addresses[1]}"
    worker = shop.cluster.start_worker_program(name, [sys.executable, "-m", "raftsched.cli.main", "worker", *options])
    try:
        command = f"cd {shlex.quote(str(tmp_path))}\n{SCRIPT}"
        retry = {"max_attempts": 2, "initial_backoff": "0.05s"}
        payload = {"command": command, "env": {"TEAM": "<i>ops</i>", "RAFTSCHED_HARMLESS_STATUS": "24"}}
        job = shop.job(name, "shell.run", queue=name, payload=payload, retry=retry)
        visitor.open(shop.url, f"runs/{shop.run_of(job, 'RUNNING')}")
        visitor.sees(SCRIPT, "TEAM=<i>ops</i>", "Harmless exit status24", within=visitor.card("Command"))
        card = visitor.card("Output")
        log = card.locator("pre")
        visitor.sees("Live", r"<b>bold</b> \u202e \x1b]0;title\x07", "100%", "99", within=card)
        expect(log).not_to_contain_text("50%")
        expect(log.locator(".red").first).to_have_text("31")
        assert log.evaluate(IS_AT_END)

        log.evaluate("log => log.scrollTo(0, 0)")
        visitor.sees("Jump to the end", within=card)
        (tmp_path / "more").touch()
        visitor.sees("more lines", within=card)
        assert log.evaluate("log => log.scrollTop") == 0
        visitor.check_accessibility()
        visitor.press("Jump to the end")
        until(lambda: log.evaluate(IS_AT_END))

        (tmp_path / "end").touch()
        visitor.sees("second attempt", within=card)
        expect(visitor.heading).to_contain_text("Succeeded")
        expect(visitor.card("Result")).to_have_count(0)
        card.get_by_label("Attempt").select_option(label="Attempt 1")
        visitor.sees("the end", "<b>bold</b>", "lines not shown here", "bytes omitted", within=card)
        assert log.locator("*").count() < 6_000

        expect(log).not_to_contain_text("0014000")
        card.get_by_label("Search the output").fill("0014000")
        visitor.sees("1 matching line", f"{14_000:0100}", within=card)
        with visitor.page.expect_download() as download:
            visitor.press("Download")
        assert f"{14_000:0100}\n" in download.value.path().read_text()
    finally:
        del shop.cluster.workers[name]
        worker.terminate()
