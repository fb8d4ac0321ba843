// The controls that filter a list. Their values are stored in the route's query, and nowhere else: each
// keystroke updates the query and draws the page. So a control never shows a value that the page's buttons lack.

import { ownNamespace } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { words } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { hrefWith, route, updateQuery } from "../lib/route.js";
import { HOUR_MS, iso, MINUTE_MS, now } from "../lib/time.js";
import { control } from "./fields.js";
import { icon } from "./icon.js";

/** @param {...import("../lib/dom.js").Child} controls */
export const filters = (...controls) => h("div.row.filters", { role: "search" }, controls);

/** @param {string} label @param {string} name @param {import("./fields.js").Options} options */
export function filter(label, name, options = {}) {
  // `autocomplete` keeps the browser from restoring a value that the URL does not have, as it may after Back.
  const props = { "aria-label": label, placeholder: !options.choices && label, autocomplete: "off", ...options };
  return control(route().query[name] ?? "", (value) => updateQuery({ [name]: value }), props);
}

/** @param {string} label */
export const search = (label) => filter(label, "q", { type: "search", "aria-keyshortcuts": "/" });

/**
 * Shows a filter that only links can set, as a button that removes the filter.
 * @param {string} name
 */
export function chip(name) {
  const value = route().query[name];
  const onclick = () => updateQuery({ [name]: undefined });
  return (
    value && h("button", { onclick }, h("span.unseen", {}, "Remove filter "), `${words(name)}: ${value}`, icon("cross"))
  );
}

/**
 * Returns a query parameter's value if it is one of the choices, and otherwise undefined.
 * @template {string} K @param {string} name @param {Record<K, unknown>} choices
 */
export function chosen(name, choices) {
  const value = route().query[name];
  return value && Object.hasOwn(choices, value) ? /** @type {Exclude<K, "">} */ (value) : undefined;
}

/**
 * Returns an input for an exact-match filter.
 * @param {string} name
 */
export function exactFilter(name, placeholder = words(name)) {
  if (name === "namespace" && ownNamespace()) return undefined;
  return filter(words(name), name, { placeholder });
}

/**
 * Returns an input for a name and a value, such as id=42.
 * @param {string} name @param {string} placeholder
 */
export const pairFilter = (name, placeholder) =>
  filter(words(name), name, { placeholder, "data-pair": true, onfocus: redraw, onblur: redraw });

/** Whether the focus is in a `pairFilter` whose name or value is still missing. */
export function isTypingPair() {
  const input = document.activeElement;
  return input instanceof HTMLInputElement && !!input.dataset.pair && /^([^=]+=?|=.*)$/.test(input.value.trim());
}

const PERIODS = {
  "": "Any time",
  "1h": "Last hour",
  "12h": "Last 12 hours",
  "24h": "Last 24 hours",
  "168h": "Last 7 days",
};

export const period = () => filter("Period", "last", { choices: PERIODS });

// The time from which `since` counts back, the view for which it was chosen, and when that view was last drawn.
const anchor = { ms: 0, view: "", drawnMs: 0 };

/**
 * Returns the start of the selected period. Each new value restarts the search, so it is rounded down to the minute.
 * @param {boolean} [isFixed] keep the value while the user stays in the view, because the search may be long
 */
export function since(isFixed) {
  const hours = chosen("last", PERIODS);
  const view = hrefWith({});
  const stays = isFixed && anchor.view === view && now() - anchor.drawnMs < MINUTE_MS;
  Object.assign(anchor, { ms: stays ? anchor.ms : Math.floor(now() / MINUTE_MS) * MINUTE_MS, view, drawnMs: now() });
  return hours && iso(anchor.ms - Number.parseInt(hours, 10) * HOUR_MS);
}
