// The dashboard's entry point: renders the page, handles the "/" shortcut, and starts the refresh loop.
// CONTRIBUTING.md describes the directories.

import { runRefreshLoop } from "./api/live.js";
import { dropUnused, read } from "./api/readings.js";
import { may, setCurrentUser } from "./api/rights.js";
import { session } from "./api/session.js";
import { h, render } from "./lib/dom.js";
import { preferences } from "./lib/preferences.js";
import { drawWith } from "./lib/redraw.js";
import { navigate, route } from "./lib/route.js";
import { frame } from "./shell/frame.js";
import { signIn } from "./shell/sign-in.js";
import { closeDialog } from "./ui/dialog.js";
import { dismissToast } from "./ui/toast.js";

const SEARCH = 'input[type="search"]';

let drawn = route();
let wantsSearch = false;

/**
 * Discards what an earlier user has left on the screen. Behind a proxy, the name can change without a token.
 * @param {string} name
 */
function noteUser(name) {
  const user = `${session.token} ${name}`;
  if (user === session.user) return;
  session.user = user;
  closeDialog();
  dismissToast();
}

function view() {
  const whoAmI = session.needsToken ? undefined : read("GET /api/whoami", {}, { everyMs: 30_000 });
  noteUser(whoAmI?.data?.caller?.name ?? "");
  if (!whoAmI) return signIn();
  setCurrentUser(whoAmI);
  if (whoAmI.pending) return h("main.loading", {}, h("h1.unseen", {}, "Loading"));
  if (may("GetStatus")) return frame();
  return signIn(whoAmI.problem?.message ?? "A worker's role does not include the dashboard.");
}

function draw() {
  if (document.documentElement.dataset.theme !== preferences.theme)
    document.documentElement.dataset.theme = preferences.theme;
  render(document.body, [view()]);
  dropUnused();
  document.title = `${document.querySelector("h1")?.textContent} · raftsched`;
  const { path, query } = route();
  // Typing into a filter leads back to the first page, and goes on there.
  const hasPaged = query.cursor !== drawn.query.cursor && !document.activeElement?.matches("input, select");
  if (path !== drawn.path || hasPaged) {
    scrollTo(0, 0);
    document.querySelector("main")?.focus({ preventScroll: true });
  }
  drawn = { path, query };
  if (wantsSearch) /** @type {HTMLElement | null} */ (document.querySelector(SEARCH))?.focus();
  wantsSearch = false;
}

// A dialog belongs to the view in which it was opened, and Back or Forward may change only that view's filters.
addEventListener("hashchange", () => {
  closeDialog();
  draw();
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || document.activeElement?.closest("input, textarea, select, dialog")) return;
  event.preventDefault();
  if (!document.querySelector(SEARCH)) navigate("jobs");
  wantsSearch = true;
  draw();
});
drawWith(draw);
runRefreshLoop();
