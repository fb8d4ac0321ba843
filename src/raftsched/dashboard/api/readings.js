// The cache of API responses. A view calls `read` while it renders, and gets a *reading*: the cached response with its
// loading state. The page renders again when a response arrives. Entries that no view reads any more are dropped, so
// memory does not grow.

import { redraw } from "../lib/redraw.js";
import { route } from "../lib/route.js";
import { asProblem, call } from "./client.js";
import { isUserKnown, mayCall } from "./rights.js";

/** @import {Endpoint, Problem} from "./client.js" */

/**
 * @template T
 * @typedef {object} Reading
 * @property {T} [data] the latest response, which is kept if a refresh fails
 * @property {Problem} [problem] the error of the latest request, if it failed
 * @property {boolean} pending the first response to this request is not complete yet
 * @property {number} readMs the time of the latest response, by the browser's clock
 * @property {boolean} [forbidden] the user's role does not allow the call, so it was not made
 */

/**
 * @typedef {object} Options
 * @property {number} [everyMs] the minimum time between two refreshes
 * @property {number} [pages] the maximum number of pages to fetch in order to fill the request's `limit`
 * @property {boolean} [all] also fetch the pages beyond the `limit`
 * @property {boolean} [typed] the request changes as the user types: debounce it, and keep showing the old response
 * @property {string} [url] the node to call, in place of the current node
 */

/** @typedef {{items?: unknown[], nodes?: unknown[], next_cursor?: string | null}} Page */
/**
 * A cache entry. `path` is the route that created it, and `used` says that a view has read it since `dropUnused`.
 * @typedef {Reading<Page> & {endpoint: Endpoint, request: {limit?: number, cursor?: string}, options: Options,
 *   path: string, used: boolean, cooldownMs: number, loading?: AbortController}} Entry
 */

const TYPING_PAUSE_MS = 200;
const MAX_PAGES = 200;
// Each page of results costs a node up to 30 ms, so a search with many pages or rows waits longer between refreshes.
const COOLDOWN_PER_ROW_MS = 500;
const MAX_COUNTED_ROWS = 50;
const COOLDOWN_PER_PAGE_MS = 2000;

/** @type {Map<string, Entry>} */
const entries = new Map();

/**
 * Returns the cached reading for a request, and starts loading it if it is not in the cache.
 * @template {Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request @param {Options} options
 * @returns {Reading<Api.Calls[E]["response"]>}
 */
export function read(endpoint, request, options = {}) {
  if (!mayCall(endpoint)) return { pending: !isUserKnown(), forbidden: isUserKnown(), readMs: 0 };
  const key = JSON.stringify([endpoint, request, options.url]);
  const entry = entries.get(key) ?? createEntry(endpoint, request, options);
  entries.set(key, entry);
  entry.used = true;
  entry.options = options;
  return /** @type {Reading<Api.Calls[E]["response"]>} */ (entry);
}

/**
 * Creates a cache entry and starts loading it. A `typed` request shows its predecessor's data meanwhile.
 * @param {Endpoint} endpoint @param {object} request @param {Options} options
 */
function createEntry(endpoint, request, options) {
  const { path } = route();
  const earlier = [...entries.values()].find(
    (other) => options.typed && other.options.typed && other.endpoint === endpoint && other.path === path,
  );
  /** @type {Entry} */
  const entry = {
    endpoint,
    request,
    options,
    path,
    data: earlier?.data,
    pending: true,
    used: true,
    readMs: 0,
    cooldownMs: 0,
  };
  load(entry, { delayMs: earlier && TYPING_PAUSE_MS });
  return entry;
}

/** Drops the entries that no view has read since the previous call of this function. */
export function dropUnused() {
  for (const [key, entry] of entries) {
    if (!entry.used) {
      entry.loading?.abort();
      entries.delete(key);
    }
    entry.used = false;
  }
}

/**
 * Fetches the responses that are due for a refresh, and then redraws the page once.
 * @param {boolean} isDraining the cluster is draining a backlog, so refresh long lists less often
 */
export async function refresh(isDraining) {
  const due = [...entries.values()].filter(({ data, loading, readMs, cooldownMs, options }) => {
    const rows = isDraining ? Math.min(data?.items?.length ?? 0, MAX_COUNTED_ROWS) : 0;
    return !loading && Date.now() - readMs >= Math.max(cooldownMs, rows * COOLDOWN_PER_ROW_MS, options.everyMs ?? 0);
  });
  // Calls to individual members are not awaited, so that a hanging member cannot delay the other responses.
  for (const entry of due.filter(({ options }) => options.url)) load(entry).then(redraw);
  await Promise.all(due.filter(({ options }) => !options.url).map((entry) => load(entry)));
  redraw();
}

/**
 * Fetches all responses again.
 * @param {number} [minIndex] the Raft index of a change that the responses must include
 */
export function reload(minIndex) {
  for (const entry of entries.values()) {
    const readsReplicatedState = entry.endpoint.startsWith("GET") && entry.data && "index" in entry.data;
    load(entry, { minIndex: readsReplicatedState ? minIndex : undefined }).then(redraw);
  }
}

/** @param {Entry} entry @param {{delayMs?: number, minIndex?: number}} how */
async function load(entry, { delayMs, minIndex } = {}) {
  entry.loading?.abort();
  entry.loading = new AbortController();
  const { signal } = entry.loading;
  if (delayMs) await new Promise((resolve) => setTimeout(resolve, delayMs));
  try {
    const { data, pages } = await fetchPages(entry, signal, minIndex);

    Object.assign(entry, {
      data,
      problem: undefined,
      readMs: Date.now(),
      cooldownMs: (pages - 1) * COOLDOWN_PER_PAGE_MS,
    });
  } catch (error) {
    if (signal.aborted) return;
    entry.problem = asProblem(error);
    if (entry.pending || entry.problem.status === 404) entry.data = undefined;
  }
  if (entry.pending) redraw();
  entry.pending = false;
  entry.loading = undefined;
}

/** @param {Entry} entry @param {AbortSignal} signal @param {number} [minIndex] */
async function fetchPages(entry, signal, minIndex) {
  const { url, all, pages: maxPages = MAX_PAGES } = entry.options;
  /** @type {Page} */
  let data = {};
  for (let pages = 1; ; pages++) {
    const request = { ...entry.request, cursor: data.next_cursor ?? entry.request.cursor, min_index: minIndex };
    const page = /** @type {Page} */ (await call(entry.endpoint, request, { url, signal }));
    const list = page.nodes ? "nodes" : "items";
    const items = [...(data[list] ?? []), ...(page[list] ?? [])];
    data = { ...page, [list]: items };
    const isFull = !all && items.length >= (entry.request.limit ?? 0);
    if (!page.next_cursor || isFull || pages === maxPages) return { data, pages };
    if (entry.pending) {
      entry.data = data;
      redraw();
    }
  }
}
