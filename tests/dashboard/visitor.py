"""A page object for the dashboard's tests.
It finds elements by their ARIA roles and names, and collects script errors, console errors and unexpected HTTP
statuses.
"""

import re

from playwright.sync_api import ConsoleMessage, Locator, Page, Response, expect

from tests.dashboard.tools import node_modules
from tests.waiting import DEADLINE_S

DEADLINE_MS = 1_000 * DEADLINE_S
_VIOLATIONS = """async () => {
    const scope = document.querySelector("dialog[open]") ?? document;
    // A redraw in the middle of the check would show axe a mix of two pages.
    const [request, deferred] = [requestAnimationFrame, []];
    window.requestAnimationFrame = (draw) => deferred.push(draw);
    await new Promise((drawn) => request(drawn));
    const {violations} = await axe.run(scope, {resultTypes: ["violations"], preload: false});
    window.requestAnimationFrame = request;
    for (const draw of deferred) request(draw);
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
        self.status_line = page.get_by_role("contentinfo")
        self.errors: list[str] = []
        # The error statuses that the test causes on purpose.
        self.expected_statuses: set[int] = set()
        page.set_default_timeout(DEADLINE_MS)
        expect.set_options(timeout=DEADLINE_MS)
        page.on("pageerror", lambda error: self.errors.append(f"{error}\n{error.stack}"))
        page.on("console", self._record_console_error)
        page.on("response", self._record_response)

    def _record_console_error(self, message: ConsoleMessage) -> None:
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.errors.append(message.text)

    def _record_response(self, response: Response) -> None:
        # A search asks whether its text is the id of a Celery task.
        if response.status == 404 and "/explanation?by=name" in response.url:
            return
        # A node that is short of CPU may briefly respond with 503 or 504. The page then retries.
        if 400 <= response.status <= 501 and response.status not in self.expected_statuses:
            self.errors.append(f"{response.status} from {response.url}")

    def open(self, url: str, view: str = "") -> None:
        self.page.goto(f"{url}/#/{view}")
        self.page.evaluate("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")

    def leave(self) -> None:
        """Call it before a test deletes what the page may show. Otherwise the page's next poll can get a 404."""
        self.page.close()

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

    def type(self, label: str, text: str) -> None:
        """Types into a field of the page key by key, in place of its text, and leaves the focus there."""
        field = self.main.get_by_label(label, exact=True)
        field.select_text()
        field.press("Backspace")
        field.press_sequentially(text)

    def fill(self, label: str, text: str) -> None:
        self.dialog.get_by_label(label).fill(text)

    def confirm(self, verb: str) -> None:
        self.press(verb, self.dialog)
        expect(self.dialog).to_be_hidden()

    def sees(self, *texts: str | re.Pattern[str], within: Locator | None = None) -> None:
        for text in texts:
            expect(within or self.main).to_contain_text(text)

    def check_accessibility(self) -> None:
        """Asserts that the open dialog, or else the page, fits the screen and passes the accessibility
        checks of axe.
        """
        expect(self.page.locator(".loading, .outdated")).to_have_count(0)
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate((node_modules() / "axe-core" / "axe.min.js").read_text())
        violations = self.page.evaluate(_TOO_WIDE) + self.page.evaluate(_VIOLATIONS)
        assert not violations, "\n".join([self.page.url, *violations])
