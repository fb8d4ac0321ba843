// Controls that narrow a list. Their values live in the address.

import { status } from "../api/cluster.js";
import { ownNamespace } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { words } from "../lib/format.js";
import { refine, route } from "../lib/route.js";
import { HOUR_MS, iso, MINUTE_MS, now } from "../lib/time.js";
import { control } from "./fields.js";
import { icon } from "./icon.js";

/** @param {...import("../lib/dom.js").Child} controls */
export const filters = (...controls) => h("div.row.filters", { role: "search" }, controls);

/** @param {string} label @param {string} name @param {import("./fields.js").Options} options */
export function filter(label, name, options = {}) {
  const props = { "aria-label": label, placeholder: !options.choices && label, ...options };
  return control(route().query[name] ?? "", (value) => refine({ [name]: value }), props);
}

/** @param {string} label */
export const search = (label) => filter(label, "q", { type: "search", "aria-keyshortcuts": "/" });

// Below this level a bulk action cannot search steps, and a list must show the items that its buttons take.
const STEPS_LEVEL = 3;

/** Returns the conditions of a search by name, which finds workflows' steps too. */
export function byName() {
  const text = route().query.q?.trim();
  return text ? { name_contains: text, search_steps: (status().data?.level ?? STEPS_LEVEL) >= STEPS_LEVEL } : {};
}

/**
 * Shows a parameter that a link has set, and lets the reader remove it.
 * @param {string} name
 */
export function chip(name) {
  const value = route().query[name];
  const onclick = () => refine({ [name]: undefined });
  return (
    value && h("button", { onclick }, h("span.unseen", {}, "Remove filter "), `${words(name)}: ${value}`, icon("cross"))
  );
}

/**
 * Returns a parameter if it is among the choices.
 * @template {string} K @param {string} name @param {Record<K, unknown>} choices
 */
export function chosen(name, choices) {
  const value = route().query[name];
  return value && Object.hasOwn(choices, value) ? /** @type {Exclude<K, "">} */ (value) : undefined;
}

/**
 * Returns a field for a whole name, which applies on Enter or on leaving the field.
 * @param {string} name
 */
export function exact(name, placeholder = words(name)) {
  if (name === "namespace" && ownNamespace()) return undefined;
  /** @param {{target: HTMLInputElement}} event */
  const onchange = ({ target }) => refine({ [name]: target.value.trim() });
  return h("input", {
    "aria-label": words(name),
    placeholder,
    autocapitalize: "none",
    value: route().query[name] ?? "",
    onchange,
  });
}

const PERIODS = {
  "": "Any time",
  "1h": "Last hour",
  "12h": "Last 12 hours",
  "24h": "Last 24 hours",
  "168h": "Last 7 days",
};

export const period = () => filter("Period", "last", { choices: PERIODS });

/** Returns the start of the chosen period. It moves by whole minutes, because each move begins a new search. */
export function since() {
  const hours = chosen("last", PERIODS);
  return hours && iso(Math.floor(now() / MINUTE_MS) * MINUTE_MS - Number.parseInt(hours, 10) * HOUR_MS);
}
