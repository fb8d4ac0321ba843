// The boxes that pages are made of.

import { h } from "../lib/dom.js";
import { inRunWords } from "../lib/format.js";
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

/** @type {Child} stands for data that the reader may not see. A card with such content is left out. */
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

/** @param {...Child} content */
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
 * Lists names and values, and leaves out the names that have no value.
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
 * Shows a node's sentence in the page's words, with its `commands` as code.
 * @param {string} text
 */
export const prose = (text) =>
  inRunWords(text)
    .split(/`([^`]+)`/)
    .map((part, at) => (at % 2 ? code(part) : part));

export const NOTHING = h("span.muted", {}, "–");
