"""Captions, empty pages and filters use words that are true, and that fit the screen."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.dashboard.shop import Shop, empty_shop, from_now
from tests.dashboard.visitor import Visitor

pytestmark = pytest.mark.cluster

# Returns the words whose letters are on more than one line.
_BROKEN_WORDS = """(root) => {
    const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
    const broken = [];
    while (texts.nextNode()) {
        for (const {0: word, index} of texts.currentNode.data.matchAll(/\\w+/g)) {
            const range = new Range();
            range.setStart(texts.currentNode, index);
            range.setEnd(texts.currentNode, index + word.length);
            if (new Set([...range.getClientRects()].map(({top}) => top)).size > 1) broken.push(word);
        }
    }
    return broken;
}"""


def test_a_new_cluster_is_described_in_plain_words(visitor: Visitor, tmp_path: Path) -> None:
    with empty_shop(tmp_path / "cluster") as shop:
        visitor.open(shop.url, "hosts")
        visitor.sees("No hosts yet")
        visitor.open(shop.url, "hosts?name=backup")
        visitor.sees("No job matches")
        shop.call("POST", "grants", name="root", kind="TOKEN", role="ADMIN", expires_in="3600s")
        visitor.open(shop.url)
        banner = visitor.main.locator(".notice", has_text="The cluster is healthy")
        expect(banner.locator("code")).to_have_text("raftsched alert list")
        expect(banner).not_to_contain_text("`")
        visitor.leave()


def test_the_caption_of_dead_letters_does_not_deny_recent_failures(visitor: Visitor, tmp_path: Path) -> None:
    with empty_shop(tmp_path / "cluster") as shop:
        shop.start_worker("worker-1")
        shop.dead_letter("receipt", "no such box")
        visitor.open(shop.url)
        visitor.sees("no such box", within=visitor.card("Problems"))
        visitor.sees("to replay or discard", within=visitor.main.get_by_role("link", name="Dead letters 1"))
        visitor.leave()


def test_a_queue_without_a_worker_names_the_command_for_it(visitor: Visitor, shop: Shop) -> None:
    visitor.open(shop.url, "queues/exports")
    visitor.sees("No worker serves this queue", "worker MODULE:APP --queue exports", within=visitor.card("Workers"))


@pytest.mark.parametrize("screen", ["phone"])
def test_the_nodes_page_breaks_no_word(visitor: Visitor, shop: Shop) -> None:
    visitor.open(shop.url, "nodes")
    visitor.sees("The state takes", "Peer port")
    assert [word for box in visitor.main.locator("table, header").all() for word in box.evaluate(_BROKEN_WORDS)] == []
    visitor.check_accessibility()


def test_the_audit_filter_takes_the_words_of_its_rows_and_hides_creates(
    visitor: Visitor, shop: Shop, name: str
) -> None:
    job = shop.job(name, run_at=from_now(days=9))
    shop.call("POST", f"jobs/{job}:pause")
    shop.call("POST", f"jobs/{job}:resume")
    visitor.open(shop.url, f"changes?job={job}")
    actions, field = visitor.card("Audit trail").locator("strong"), visitor.main.get_by_label("Action", exact=True)
    expect(actions).to_have_text(shown := ["Resume job", "Pause job", "Create job"])
    for text in shown:
        field.fill(text)
        field.press("Enter")
        expect(actions).to_have_text([text])
    field.fill("")
    field.press("Enter")
    visitor.main.get_by_label("Creates").select_option("hidden")
    expect(actions).to_have_text(shown[:2])
    visitor.check_accessibility()
