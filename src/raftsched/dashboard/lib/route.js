// Stores the current view in the URL's fragment, as in #/jobs/42?day=2026-03-29, so that every view has a link.
// Browsers ignore a page that changes its URL too often, so a changed query is kept in memory, and the URL follows it.

import { drawNow } from "./redraw.js";

/** @typedef {Record<string, string | undefined>} Query */

// Safari has had the lowest limit: 100 changes in 30 s.
const WRITE_EVERY_MS = 350;

/** The current view, for as long as the URL's fragment is `written`. Any other fragment comes from a navigation. */
let view = { hash: "", written: "" };
let writtenMs = 0;
let timer = 0;

function currentHash() {
  if (location.hash !== view.written) view = { hash: location.hash, written: location.hash };
  return view.hash;
}

function writeUrl() {
  if (currentHash() === location.hash) return;
  history.replaceState(null, "", view.hash);
  view.written = location.hash;
  writtenMs = performance.now();
}

// Before a link is followed, the history needs the view that Back will return to.
addEventListener("click", writeUrl, { capture: true });

/** @returns {{path: string, query: Query}} */
export function route() {
  const [path, ...search] = currentHash().replace(/^#\/?/, "").split("?");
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
  view = { hash: hrefWith(changes), written: location.hash };
  clearTimeout(timer);
  timer = setTimeout(writeUrl, writtenMs + WRITE_EVERY_MS - performance.now());
  drawNow();
}

/** @param {string} path @param {Query} [query] */
export function navigate(path, query) {
  writeUrl();
  location.hash = href(path, query);
}

/**
 * Undoes percent-encoding. Unlike decodeURIComponent, it accepts a stray percent sign.
 * @param {string} part
 */
export const decoded = (part) => new URLSearchParams(`=${part.replace(/[&+]/g, encodeURIComponent)}`).get("") ?? "";
