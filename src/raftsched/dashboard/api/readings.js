// Keeps the answers that the page shows. A view calls `read` while it is drawn, and is drawn again when the answer
// comes. Answers that no view asks for any more are dropped, so memory does not grow.

import { redraw } from "../lib/redraw.js";
import { route } from "../lib/route.js";
import { asProblem, call } from "./client.js";
import { isReaderKnown, mayCall } from "./rights.js";

/** @import {Endpoint, Problem} from "./client.js" */

/**
 * @template T
 * @typedef {object} Reading
 * @property {T} [data] the latest answer, which outlasts a failed refresh
 * @property {Problem} [problem]
 * @property {boolean} pending the first answer to this request is not complete yet
 * @property {number} readMs
 * @property {boolean} [forbidden] the reader's role does not allow the call, so it was not made
 */

/**
 * @typedef {object} Options
 * @property {number} [everyMs] the least time between two refreshes
 * @property {number} [pages] the most pages to fetch in order to fill the request's `limit`
 * @property {boolean} [all] fetches pages beyond the `limit` too
 * @property {boolean} [typed] the request follows the reader's input: it waits for a pause, and the old answer stays
 * @property {string} [url] the node to ask
 */

/** @typedef {{items?: unknown[], nodes?: unknown[], next_cursor?: string | null}} Page */
/**
 * @typedef {Reading<Page> & {endpoint: Endpoint, request: {limit?: number, cursor?: string}, options: Options,
 *   path: string, used: boolean, restMs: number, loading?: AbortController}} Entry
 */

const TYPING_PAUSE_MS = 200;
const MOST_PAGES = 200;
// A page costs a node up to 30 ms, so a long search is repeated rarely.
const REST_PER_ROW_MS = 500;
const MOST_COUNTED_ROWS = 50;
const REST_PER_PAGE_MS = 2000;

/** @type {Map<string, Entry>} */
const entries = new Map();

/**
 * @template {Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request @param {Options} options
 * @returns {Reading<Api.Calls[E]["answer"]>}
 */
export function read(endpoint, request, options = {}) {
  if (!mayCall(endpoint)) return { pending: !isReaderKnown(), forbidden: isReaderKnown(), readMs: 0 };
  const key = JSON.stringify([endpoint, request, options.url]);
  const entry = entries.get(key) ?? begin(endpoint, request, options);
  entries.set(key, entry);
  entry.used = true;
  entry.options = options;
  return /** @type {Reading<Api.Calls[E]["answer"]>} */ (entry);
}

/** @param {Endpoint} endpoint @param {object} request @param {Options} options */
function begin(endpoint, request, options) {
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
    restMs: 0,
  };
  load(entry, { delayMs: earlier && TYPING_PAUSE_MS });
  return entry;
}

/** Drops the answers that were not read since the last call. */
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
 * Fetches the answers that are due, and draws them together.
 * @param {boolean} isDraining long lists then rest longer, since each row takes time from the backlog
 */
export async function refresh(isDraining) {
  const due = [...entries.values()].filter(({ data, loading, readMs, restMs, options }) => {
    const rows = isDraining ? Math.min(data?.items?.length ?? 0, MOST_COUNTED_ROWS) : 0;
    return !loading && Date.now() - readMs >= Math.max(restMs, rows * REST_PER_ROW_MS, options.everyMs ?? 0);
  });
  // A node that hangs must not hold up the answers of the others.
  for (const entry of due.filter(({ options }) => options.url)) load(entry).then(redraw);
  await Promise.all(due.filter(({ options }) => !options.url).map((entry) => load(entry)));
  redraw();
}

/**
 * Fetches all answers again.
 * @param {number} [minIndex] the Raft index of a change that they must show
 */
export function reload(minIndex) {
  for (const entry of entries.values()) {
    const isOfState = entry.endpoint.startsWith("GET") && entry.data && "index" in entry.data;
    load(entry, { minIndex: isOfState ? minIndex : undefined }).then(redraw);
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

    Object.assign(entry, { data, problem: undefined, readMs: Date.now(), restMs: (pages - 1) * REST_PER_PAGE_MS });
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
  const { url, all, pages: most = MOST_PAGES } = entry.options;
  /** @type {Page} */
  let data = {};
  for (let pages = 1; ; pages++) {
    const request = { ...entry.request, cursor: data.next_cursor ?? entry.request.cursor, min_index: minIndex };
    const page = /** @type {Page} */ (await call(entry.endpoint, request, { url, signal }));
    const list = page.nodes ? "nodes" : "items";
    const items = [...(data[list] ?? []), ...(page[list] ?? [])];
    data = { ...page, [list]: items };
    const isFull = !all && items.length >= (entry.request.limit ?? 0);
    if (!page.next_cursor || isFull || pages === most) return { data, pages };
    if (entry.pending) {
      entry.data = data;
      redraw();
    }
  }
}
