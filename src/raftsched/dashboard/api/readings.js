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
 * @property {number} [pages] the number of API pages in `data`; 0 while `data` is that of an earlier `typed` request
 * @property {boolean} [stopped] the user has stopped the search, or it has failed late. It is not refreshed.
 * @property {boolean} [forbidden] the user's role does not allow the call, so it was not made
 */

/**
 * @typedef {object} Options
 * @property {number} [everyMs] the minimum time between two refreshes. Unless the cluster is busy, a short list ignores
 *   a time of up to MAX_AGE_MS after a change.
 * @property {boolean} [once] keep the first response for as long as a view reads it
 * @property {number} [pages] the maximum number of pages to fetch in order to fill the request's `limit`
 * @property {boolean} [all] also fetch the pages beyond the `limit`
 * @property {boolean} [typed] the request changes as the user types: debounce it, and keep showing the old response
 * @property {boolean} [waits] the request depends on a response that has not arrived, so do not send it yet
 * @property {string} [url] the node to call, in place of the current node
 */

/** @typedef {{items?: unknown[], nodes?: unknown[], next_cursor?: string | null}} Page */
/**
 * A cache entry. `path` is the route that created it, and `used` says that a view has read it since `dropUnused`.
 * `index` is the Raft index that the node had reported before the latest refresh. `isShortList` says that the response
 * is a list of few rows, which the node has found within the budget of one page.
 * @typedef {Reading<Page> & {endpoint: Endpoint, request: {limit?: number, cursor?: string}, options: Options,
 *   path: string, used: boolean, pages: number, loading?: AbortController, index?: number, isShortList?: boolean}} Entry
 */

const TYPING_PAUSE_MS = 200;
const MAX_PAGES = 200;
// Each page of results costs a node up to 30 ms, so a search with many pages or rows waits longer between refreshes.
const COOLDOWN_PER_ROW_MS = 500;
const MAX_COUNTED_ROWS = 50;
const COOLDOWN_PER_PAGE_MS = 2000;
// A search that fails after more pages than this waits for the user.
const RETRIED_PAGES = 10;
const SHORT_LIST_ROWS = 100;
// A response is refreshed after this time even without a change, because rates and the health of nodes are not in the log.
const MAX_AGE_MS = 9000;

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
  if (options.waits) return { pending: true, readMs: 0 };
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
    pages: 0,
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
 * @param {{index?: number, isBusy: boolean, isDraining: boolean}} cluster Without the node's `index`, anything may have
 *   changed. While the cluster is draining a backlog, long lists refresh less often.
 */
export async function refresh({ index, isBusy, isDraining }) {
  const due = [...entries.values()].filter((entry) => {
    const { data, problem, loading, stopped, readMs, pages, options, isShortList } = entry;
    const mayHaveChanged = index === undefined || index !== entry.index || !!problem;
    const { everyMs = 0 } = options;
    const isCheap = isShortList && everyMs <= MAX_AGE_MS && !isBusy && !problem;
    const rows = isDraining ? Math.min(data?.items?.length ?? 0, MAX_COUNTED_ROWS) : 0;
    const cooldownMs = Math.max(
      (pages - 1) * COOLDOWN_PER_PAGE_MS,
      rows * COOLDOWN_PER_ROW_MS,
      mayHaveChanged && isCheap ? 0 : everyMs,
      mayHaveChanged ? 0 : MAX_AGE_MS,
    );
    return !loading && !stopped && !(options.once && data) && Date.now() - readMs >= cooldownMs;
  });
  if (!due.length) return;
  for (const entry of due) entry.index = index;
  // Searches and calls to individual members are not awaited, so that neither can delay the other responses.
  /** @param {Entry} entry */
  const maybeSlow = ({ options, pages }) => !!options.url || pages > 1;
  for (const entry of due.filter(maybeSlow)) load(entry).then(redraw);
  await Promise.all(due.filter((entry) => !maybeSlow(entry)).map((entry) => load(entry)));
  redraw();
}

/**
 * Fetches all responses again.
 * @param {number} [minIndex] the Raft index of a change that the responses must include
 */
export function reload(minIndex) {
  for (const entry of entries.values()) {
    if (entry.options.once && entry.data) continue;
    const readsReplicatedState = entry.endpoint.startsWith("GET") && entry.data && "index" in entry.data;
    load(entry, { minIndex: readsReplicatedState ? minIndex : undefined }).then(redraw);
  }
}

/**
 * Stops the search of a pending reading, and keeps what it has found.
 * @param {Reading<unknown>} reading
 */
export function stopSearch(reading) {
  const entry = /** @type {Entry} */ (reading);
  entry.loading?.abort();
  Object.assign(entry, { loading: undefined, pending: false, stopped: true, readMs: Date.now() });
  redraw();
}

/**
 * Makes a reading pending again, so that its search shows its progress.
 * @param {Reading<unknown>} reading @param {boolean} continues go on after the reading's last page, instead of starting over
 */
export function runSearch(reading, continues) {
  reading.pending = true;
  load(/** @type {Entry} */ (reading), { continues });
  redraw();
}

/** @param {Entry} entry @param {{delayMs?: number, minIndex?: number, continues?: boolean}} how */
async function load(entry, { delayMs, minIndex, continues } = {}) {
  entry.loading?.abort();
  entry.loading = new AbortController();
  entry.pending ||= !!entry.stopped;
  entry.stopped = false;
  const { signal } = entry.loading;
  if (delayMs) await new Promise((resolve) => setTimeout(resolve, delayMs));
  const { url, all, pages: maxPages = MAX_PAGES } = entry.options;
  // A busy node ends a page early. The next request asks only for the rest, so that the list keeps its `limit`.
  /** @param {Page} found */
  const limitAfter = (found) => {
    const { limit } = entry.request;
    return all || !limit ? limit : limit - (found.nodes ?? found.items ?? []).length;
  };
  // A list that was full when its refresh failed has no room to continue, so it starts over.
  const kept = continues && entry.data && limitAfter(entry.data) !== 0 && entry.data;
  /** @type {Page} */
  let data = kept || {};
  let pages = kept ? entry.pages : 0;
  // A refresh covers as many pages as the user has asked for by continuing.
  const lastPage = Math.max(pages + maxPages, entry.pages);
  try {
    for (let isDone = false; !isDone; ) {
      const cursor = data.next_cursor ?? entry.request.cursor;
      const request = { ...entry.request, cursor, limit: limitAfter(data), min_index: minIndex };
      const page = /** @type {Page} */ (await call(entry.endpoint, request, { url, signal }));
      const list = page.nodes ? "nodes" : "items";
      const items = [...(data[list] ?? []), ...(page[list] ?? [])];
      data = { ...page, [list]: items };
      pages++;
      isDone = !page.next_cursor || pages >= lastPage || (!all && items.length >= (entry.request.limit ?? 0));
      const isComplete = !page.next_cursor || items.length === entry.request.limit;
      const isShortList = !!page.items && pages === 1 && isComplete && items.length <= SHORT_LIST_ROWS;
      if (entry.pending || isDone)
        Object.assign(entry, { data, pages, isShortList, problem: undefined, readMs: Date.now() });
      if (entry.pending) redraw();
    }
  } catch (error) {
    if (signal.aborted) return;
    entry.problem = asProblem(error);
    // A long search that began again at each refresh would load a cluster that is already in trouble.
    entry.stopped = pages > RETRIED_PAGES;
    if (!entry.pages || entry.problem.status === 404) entry.data = undefined;
  }
  if (entry.pending) redraw();
  entry.pending = false;
  entry.loading = undefined;
}
