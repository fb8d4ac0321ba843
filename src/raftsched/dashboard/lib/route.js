// Stores the current view in the URL's fragment, as in #/jobs/42?day=2026-03-29, so that every view has a link.

import { drawNow } from "./redraw.js";

/** @typedef {Record<string, string | undefined>} Query */

/** @returns {{path: string, query: Query}} */
export function route() {
  const [path, ...search] = location.hash.replace(/^#\/?/, "").split("?");
  return { path, query: Object.fromEntries(new URLSearchParams(search.join("?"))) };
}

/**
 * Returns the link to a view.
 * @param {string} path @param {Query} query
 */
export function href(path, query = {}) {
  const search = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value) search.set(name, value);
  }
  return `#/${path}${search.size ? `?${search}` : ""}`;
}

/**
 * Returns the link to the current view with changed query parameters, reset to the first page of results.
 * @param {Query} changes
 */
export function hrefWith(changes) {
  const { path, query } = route();
  return href(path, { ...query, cursor: undefined, ...changes });
}

/**
 * Changes query parameters without adding an entry to the browser's history.
 * @param {Query} changes
 */
export function updateQuery(changes) {
  history.replaceState(null, "", hrefWith(changes));
  drawNow();
}

/** @param {string} path @param {Query} [query] */
export function navigate(path, query) {
  location.hash = href(path, query);
}

/**
 * Undoes percent-encoding. Unlike decodeURIComponent, it accepts a stray percent sign.
 * @param {string} part
 */
export const decoded = (part) => new URLSearchParams(`=${part.replace(/[&+]/g, encodeURIComponent)}`).get("") ?? "";
