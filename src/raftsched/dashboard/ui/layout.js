// The layout components that pages are built from: headings, cards, notices and links.

import { h } from "../lib/dom.js";
import { href } from "../lib/route.js";
import { icon } from "./icon.js";

/** @import {Child} from "../lib/dom.js" */
/** @typedef {"good" | "warn" | "bad" | "busy" | "plain"} Tone */

/** @param {string} title @param {{parent?: Child, badge?: Child, detail?: Child, actions?: Child}} parts */
export function heading(title, { parent, badge, detail, actions } = {}) {
  return h(
    "div.heading",
    {},
    h(
      "div",
      {},
      parent && h("p.parent", {}, parent),
      h("div.row", {}, h("h1", {}, title), badge),
      detail && h("p.muted", {}, detail),
    ),
    h("div.row", {}, actions),
  );
}

/**
 * A placeholder for data that the user may not see. `card` renders nothing if its content includes this value.
 * @type {Child}
 */
export const FORBIDDEN = [];

/** @param {string} title @param {Child} aside shown opposite the title @param {...Child} content */
export function card(title, aside, ...content) {
  if (content.includes(FORBIDDEN)) return undefined;
  return h(
    "section.card",
    { "aria-label": title },
    h("header", {}, h("h2", {}, title), h("div.row.muted", {}, aside)),
    content,
  );
}

/**
 * Returns a card without a title.
 * @param {...Child} content
 */
export const sheet = (...content) => h("div.card", {}, content);

/** @param {Child} first @param {Child} second */
export const columns = (first, second) => h("div.columns", {}, h("div.stack", {}, first), h("div.stack", {}, second));

/** @param {Tone} tone @param {Child} title @param {Child} [detail] @param {Child} [action] */
export function notice(tone, title, detail, action) {
  const shape = tone === "good" ? "check" : tone === "bad" || tone === "warn" ? "warning" : "info";
  return h(
    "div.notice",
    { class: tone },
    icon(shape),
    h("div", {}, h("strong", {}, title), detail && h("p", {}, detail)),
    action,
  );
}

/** @param {string} title @param {Child} [hint] */
export const empty = (title, hint) => h("div.empty", {}, hint ? [h("strong", {}, title), h("p", {}, hint)] : title);

/**
 * Returns a definition list of names and values, and omits the names without a value.
 * @param {Record<string, Child>} values
 */
export function facts(values) {
  return h(
    "dl.facts",
    {},
    Object.entries(values).map(([name, value]) => !!value && [h("dt", {}, name), h("dd", {}, value)]),
  );
}

/** @param {Child} text @param {string} path @param {import("../lib/route.js").Query} [query] */
export const link = (text, path, query) => h("a", { href: href(path, query) }, text);

/** @param {Child} text */
export const code = (text) => h("code", {}, text);

/**
 * Renders a message from the API, with text in backticks as code.
 * @param {string} text
 */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? code(part) : part));

export const NOTHING = h("span.muted", {}, "–");
