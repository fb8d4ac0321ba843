// The sidebar, with the navigation and the user's preferences. On a phone it collapses into a menu.

import { openAlerts, status } from "../api/cluster.js";
import { currentUser, ownNamespace } from "../api/rights.js";
import { session, useToken } from "../api/session.js";
import { h } from "../lib/dom.js";
import { roughly, words } from "../lib/format.js";
import { prefer, preferences } from "../lib/preferences.js";
import { redraw } from "../lib/redraw.js";
import { href, route } from "../lib/route.js";
import { SYSTEM_ZONE } from "../lib/time.js";
import { control } from "../ui/fields.js";
import { icon } from "../ui/icon.js";
import { isOffered, SECTIONS } from "./routes.js";

const THEMES = { "": "System theme", light: "Light theme", dark: "Dark theme" };
const ZONES = { "": `${SYSTEM_ZONE.split("/").at(-1)?.replaceAll("_", " ")} time (local)`, UTC: "UTC" };

let isOpen = false;

export const BRAND = [h("img", { src: "dashboard/icon.svg", alt: "", width: 24, height: 24 }), "raftsched"];

export function sidebar() {
  return h(
    "header.sidebar",
    {},
    h("a.brand", { href: "#/" }, BRAND),
    h("button", { "aria-expanded": isOpen, onclick: () => setOpen(!isOpen) }, icon("menu"), "Menu"),
    h(
      "div.menu",
      {},
      h(
        "nav",
        { "aria-label": "Main", onclick: () => setOpen(false) },
        SECTIONS.map((group) => h("ul", {}, group.filter(isOffered).map(entry))),
      ),
      control(preferences.zone, (zone) => prefer("zone", zone), { "aria-label": "Show times in", choices: ZONES }),
      control(preferences.theme, (theme) => prefer("theme", theme), { "aria-label": "Theme", choices: THEMES }),
      signedIn(),
      session.token && h("button", { onclick: () => useToken("") }, "Sign out"),
    ),
  );
}

function signedIn() {
  const { caller, grant } = currentUser() ?? {};
  if (!caller || !grant) return undefined;
  const role = [words(grant.role ?? ""), ownNamespace() && ` in ${ownNamespace()}`];
  return h(
    "p.user",
    {},
    h("span.unseen", {}, "Signed in as "),
    h("strong", {}, caller.name),
    h("span.detail", {}, role),
  );
}

/** @param {boolean} open */
function setOpen(open) {
  isOpen = open;
  redraw();
}

/** @param {import("./routes.js").Section} section */
function entry({ path, title, shape }) {
  const current = route().path.split("/")[0] === path ? "page" : undefined;
  const alerts = openAlerts().data;
  const amount = { failures: status().data?.dead_letters, alerts: alerts?.items.length }[path];
  return h(
    "li",
    {},
    h(
      "a",
      { href: href(path), "aria-current": current },
      icon(shape),
      title,
      !!amount && h("span.badge.bad", {}, roughly(amount), path === "alerts" && alerts?.next_cursor && "+"),
    ),
  );
}
