// Calls the REST API, and fails over to another node if necessary. The types in the namespace `Api` are generated from
// the OpenAPI document by tests/dashboard/tools/api_types.py.

import { noteNodeTime } from "../lib/time.js";
import { problemText } from "./problem-text.js";
import { credentials, HOME, noteSilence, session, switchNode, useToken } from "./session.js";

/** @typedef {keyof Api.Calls} Endpoint */
/**
 * @typedef {{url?: string, token?: string, signal?: AbortSignal, headers?: Record<string, string>, workMs?: number}}
 *   Options `workMs` is the time that the call may take in addition to the usual timeout.
 */

export const MAX_PAGE_SIZE = 1000;

const TIMEOUT_MS = 12_000;
// A node answers these calls at once, so it counts as silent long before their timeout.
const CHEAP_CALLS = ["GET /api/whoami", "GET /api/status"];
const SILENT_AFTER_MS = 3000;
const NO_RESPONSE = 0;
const NODE_FAILURES = [NO_RESPONSE, 502, 503, 504];

/** An error response from the API. The status is 0 if no response arrived. */
export class Problem extends Error {
  /** @param {number} status @param {string} message @param {string} reason the API's name for the error */
  constructor(status, message, reason = "") {
    super(message);
    this.status = status;
    this.reason = reason;
  }
}

/**
 * Returns a caught error if it is a Problem. Any other error is a bug in the dashboard, and is rethrown.
 * @param {unknown} error
 */
export function asProblem(error) {
  if (error instanceof Problem) return error;
  throw error;
}

/**
 * Makes an API call and returns its response. Tries the nodes one after another, unless `options.url` names a node.
 * @template {Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request @param {Options} options
 * @returns {Promise<Api.Calls[E]["response"]>}
 */
export async function call(endpoint, request, options = {}) {
  if (options.url) return send(options.url, endpoint, request, options);
  const { url: first, token } = session;
  /** @type {Problem | undefined} */
  let failure;
  for (const url of new Set([first, ...session.memberUrls, HOME])) {
    try {
      const parsed = await send(url, endpoint, request, options);
      if (session.url === first) switchNode(url);
      return parsed;
    } catch (error) {
      const problem = asProblem(error);
      // The refusal of an earlier token, or of one that is only being tried, says nothing about the session's token.
      const isCurrent = !options.token && token === session.token && !session.needsToken;
      if (problem.status === 401 && isCurrent) useToken("", token && problem.message);
      if (options.signal?.aborted || !NODE_FAILURES.includes(problem.status)) throw problem;
      if (!failure?.status) failure = problem;
    }
  }
  throw failure;
}

/**
 * Reads all pages of a list, with every change that the cluster has confirmed so far.
 * @template {"GET /api/limits" | "GET /api/calendars"} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request
 */
export async function latestItems(endpoint, request) {
  /** @type {Api.Calls[E]["response"]["items"][number][]} */
  const items = [];
  /** @type {string | null} */
  let cursor = null;
  do {
    /** @type {Api.Calls[E]["response"]} */
    const page = await call(endpoint, { ...request, limit: MAX_PAGE_SIZE, cursor, linearizable: true });
    items.push(...page.items);
    cursor = page.next_cursor;
  } while (cursor);
  return items;
}

/** @param {string} url @param {string} endpoint @param {object} request @param {Options} options */
async function send(url, endpoint, request, { token, signal, headers, workMs = 0 }) {
  const { method, path, body } = encode(endpoint, request);
  const sentMs = Date.now();
  let response;
  let text;
  const isWatched = url === session.url && CHEAP_CALLS.includes(endpoint);
  const timer = isWatched ? setTimeout(() => noteSilence(url), SILENT_AFTER_MS) : undefined;
  try {
    response = await fetch(url + path, {
      method,
      body,
      cache: "no-store",
      headers: { ...credentials(token), ...headers, ...(body && { "Content-Type": "application/json" }) },
      signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS + workMs), ...(signal ? [signal] : [])]),
    });
    text = await response.text();
  } catch {
    // Browsers hide the details of a network failure from scripts.
    throw new Problem(NO_RESPONSE, "No node responds.");
  } finally {
    clearTimeout(timer);
  }
  if (session.silentUrl === url) noteSilence("");
  const date = response.headers.get("Date");
  if (date) noteNodeTime(Date.parse(date), sentMs);
  if (!response.headers.get("Content-Type")?.includes("json")) {
    throw new Problem(response.status, `The response (HTTP ${response.status}) does not come from a node.`);
  }
  const parsed = decode(text);
  if (!response.ok) throw new Problem(response.status, problemText(parsed), parsed.reason);
  return parsed;
}

/**
 * Splits a request object into the path parameters, and the query or body, of an HTTP request.
 * @param {string} endpoint @param {object} request
 */
function encode(endpoint, request) {
  const [method, template] = endpoint.split(" ");
  const path = template.replace(/{(\w+)}/g, (_, name) => encodeURIComponent(Reflect.get(request, name)));
  const fields = Object.entries(request).filter(([name]) => !template.includes(`{${name}}`));
  const hasBody = method !== "GET" && method !== "DELETE";
  // Changes always address a job or workflow by id. Without `by=id`, "42" could match another job that is named "42".
  const query = new URLSearchParams(method !== "GET" && /{(job|workflow)_id}/.test(template) ? { by: "id" } : {});
  for (const [name, value] of hasBody ? [] : fields) {
    for (const item of [value].flat()) if (item) query.append(name, item);
  }
  const body = hasBody ? JSON.stringify(Object.fromEntries(fields)) : undefined;
  return { method, path: query.size ? `${path}?${query}` : path, body };
}

/**
 * Parses a response body. Numbers in a payload, a result or a journal's value keep their exact digits, which JavaScript
 * would round.
 * @param {string} text
 */
function decode(text) {
  const parsed = JSON.parse(text);
  const raw = Reflect.get(JSON, "rawJSON");
  /** @param {string} _ @param {unknown} value @param {{source: string}} [context] */
  const exact = (_, value, context) => (typeof value === "number" ? raw(context?.source) : value);
  for (const name of ["payload", "result"]) {
    if (raw && parsed[name]) parsed[name] = JSON.parse(text, exact)[name];
  }
  // Of all lists, only those of children and of journal entries have encoded values.
  if (raw && parsed.items?.[0]?.encoding !== undefined) {
    for (const [at, { value, result }] of JSON.parse(text, exact).items.entries()) {
      Object.assign(parsed.items[at], { value, result });
    }
  }
  return parsed;
}
