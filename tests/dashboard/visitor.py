"""A person at the dashboard, who finds things by their roles and names, and notices whatever goes wrong."""

import re

from playwright.sync_api import ConsoleMessage, Locator, Page, Response, expect

from tests.dashboard.tools import node_modules
from tests.waiting import DEADLINE_S

DEADLINE_MS = 1_000 * DEADLINE_S
_VIOLATIONS = """async () => {
    const scope = document.querySelector("dialog[open]") ?? document;
    // A redraw in the middle of the check would show axe a mix of two pages.
    const [request, held] = [requestAnimationFrame, []];
    window.requestAnimationFrame = (draw) => held.push(draw);
    await new Promise((drawn) => request(drawn));
    const {violations} = await axe.run(scope, {resultTypes: ["violations"], preload: false});
    window.requestAnimationFrame = request;
    for (const draw of held) request(draw);
    return violations.flatMap(({id, nodes}) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`));
}"""
_TOO_WIDE = """[...document.querySelectorAll("html, dialog, .card, .table")]
    .filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => `too wide: ${box.innerText.slice(0, 80)}`)"""


class Visitor:
    def __init__(self, page: Page) -> None:
        self.page = page
        self.main = page.get_by_role("main")
        self.dialog = page.get_by_role("dialog")
        self.heading = page.locator(".heading")
        self.truth = page.get_by_role("contentinfo")
        self.faults: list[str] = []
        # HTTP statuses that the test provokes.
        self.expected_refusals: set[int] = set()
        page.set_default_timeout(DEADLINE_MS)
        expect.set_options(timeout=DEADLINE_MS)
        page.on("pageerror", lambda error: self.faults.append(f"{error}\n{error.stack}"))
        page.on("console", self._note_message)
        page.on("response", self._note_answer)

    def _note_message(self, message: ConsoleMessage) -> None:
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.faults.append(message.text)

    def _note_answer(self, answer: Response) -> None:
        # A starved node may answer 503 or 504 for a moment. The page then asks again.
        if 400 <= answer.status <= 501 and answer.status not in self.expected_refusals:
            self.faults.append(f"{answer.status} from {answer.url}")

    def open(self, url: str, view: str = "") -> None:
        self.page.goto(f"{url}/#/{view}")
        self.page.evaluate("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")

    def sign_in(self, token: str) -> None:
        self.main.get_by_label("Token").fill(token)
        self.press("Sign in")

    def open_menu(self) -> None:
        expect(self.page.get_by_role("banner")).to_be_visible()
        if (menu := self.page.get_by_role("button", name="Menu", expanded=False)).is_visible():
            menu.click()

    def navigate(self, section: str) -> None:
        self.open_menu()
        self.page.get_by_role("navigation", name="Main").get_by_role("link", name=section).click()
        expect(self.page).to_have_title(f"{section} · raftsched")

    def card(self, title: str) -> Locator:
        return self.page.get_by_role("region", name=title, exact=True)

    def row(self, text: str) -> Locator:
        return self.main.locator("tbody tr", has_text=text)

    def press(self, name: str, within: Locator | None = None) -> None:
        (within or self.main).get_by_role("button", name=name, exact=True).click()

    def fill(self, label: str, text: str) -> None:
        self.dialog.get_by_label(label).fill(text)

    def confirm(self, verb: str) -> None:
        self.press(verb, self.dialog)
        expect(self.dialog).to_be_hidden()

    def sees(self, *texts: str | re.Pattern[str], within: Locator | None = None) -> None:
        for text in texts:
            expect(within or self.main).to_contain_text(text)

    def inspect(self) -> None:
        """Requires that the open dialog, or else the page, fits the screen and passes axe."""
        expect(self.page.locator(".loading")).to_have_count(0)
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate((node_modules() / "axe-core" / "axe.min.js").read_text())
        violations = self.page.evaluate(_TOO_WIDE) + self.page.evaluate(_VIOLATIONS)
        assert not violations, "\n".join([self.page.url, *violations])
