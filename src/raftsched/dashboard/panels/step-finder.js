// The search box that selects a workflow's step by part of its name. Enter moves to the next match, and Shift+Enter to
// the previous match.

import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { route, updateQuery } from "../lib/route.js";

/** @param {string[]} names */
export function stepFinder(names) {
  const { q = "", node = "" } = route().query;
  const found = matches(names, q);
  const position = found.indexOf(node);
  const summary =
    position < 0 ? `${plural(found.length, "step")} found` : `${count(position + 1)} of ${count(found.length)}`;
  return [
    h("span", { role: "status" }, q.trim() && h("span.badge", { class: found.length ? "busy" : "warn" }, summary)),
    h("input", {
      type: "search",
      "aria-label": "Find a step",
      placeholder: "Find a step",
      title: "Enter selects the next match",
      value: q,
      /** @param {{target: HTMLInputElement}} event */
      oninput: ({ target }) => updateQuery({ q: target.value, node: matches(names, target.value)[0] }),
      /** @param {KeyboardEvent} event */
      onkeydown: ({ key, shiftKey }) => {
        if (key === "Enter") move(names, shiftKey ? -1 : 1);
      },
    }),
  ];
}

/** @param {string[]} names @param {number} step */
function move(names, step) {
  const { q = "", node = "" } = route().query;
  const found = matches(names, q);
  const position = found.indexOf(node);
  if (found.length) updateQuery({ node: found.at(position < 0 ? 0 : (position + step) % found.length) });
}

/**
 * Returns the names that contain the text. The shortest come first, so an exact match wins.
 * @param {string[]} names @param {string} text
 */
function matches(names, text) {
  const part = text.trim().toLowerCase();
  if (!part) return [];
  return names.filter((name) => name.toLowerCase().includes(part)).sort((one, other) => one.length - other.length);
}
