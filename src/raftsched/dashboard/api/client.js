// Calls the REST API, on another node if need be. The types in `Api` are generated from its OpenAPI document.

import { noteNodeTime } from "../lib/time.js";
import { credentials, HOME, moveTo, session, useToken } from "./session.js";

/** @typedef {keyof Api.Calls} Endpoint */
/** @typedef {{url?: string, token?: string, signal?: AbortSignal, headers?: Record<string, string>}} Options */

const TIMEOUT_MS = 12_000;
const NO_ANSWER = 0;
const NODE_FAILURES = [NO_ANSWER, 502, 503, 504];

/** A refusal by the API, or the lack of an answer. */
export class Problem extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * Lets a caught Problem through. Anything else is a fault of the page, and is thrown again.
 * @param {unknown} error
 */
export function asProblem(error) {
  if (error instanceof Problem) return error;
  throw error;
}

/**
 * Tries one node after the other, unless `options.url` names the node to ask.
 * @template {Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request @param {Options} options
 * @returns {Promise<Api.Calls[E]["answer"]>}
 */
export async function call(endpoint, request, options = {}) {
  if (options.url) return send(options.url, endpoint, request, options);
  const first = session.url;
  /** @type {Problem | undefined} */
  let failure;
  for (const url of new Set([first, ...session.memberUrls, HOME])) {
    try {
      const answer = await send(url, endpoint, request, options);
      if (session.url === first) moveTo(url);
      return answer;
    } catch (error) {
      const problem = asProblem(error);
      if (problem.status === 401) useToken("");
      if (options.signal?.aborted || !NODE_FAILURES.includes(problem.status)) throw problem;
      if (!failure?.status) failure = problem;
    }
  }
  throw failure;
}

/** @param {string} url @param {string} endpoint @param {object} request @param {Options} options */
async function send(url, endpoint, request, { token, signal, headers }) {
  const { method, path, body } = encode(endpoint, request);
  const sentMs = Date.now();
  let response;
  let text;
  try {
    response = await fetch(url + path, {
      method,
      body,
      cache: "no-store",
      headers: { ...credentials(token), ...headers, ...(body && { "Content-Type": "application/json" }) },
      signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])]),
    });
    text = await response.text();
  } catch {
    // Browsers tell pages no details of a network failure.
    throw new Problem(NO_ANSWER, "No node answers.");
  }
  const date = response.headers.get("Date");
  if (date) noteNodeTime(Date.parse(date), sentMs);
  if (!response.headers.get("Content-Type")?.includes("json")) {
    throw new Problem(response.status, `The answer (HTTP ${response.status}) does not come from a node.`);
  }
  const answer = decode(text);
  if (!response.ok) throw new Problem(response.status, answer.detail);
  return answer;
}

/** @param {string} endpoint @param {object} request */
function encode(endpoint, request) {
  const [method, template] = endpoint.split(" ");
  const path = template.replace(/{(\w+)}/g, (_, name) => encodeURIComponent(Reflect.get(request, name)));
  const fields = Object.entries(request).filter(([name]) => !template.includes(`{${name}}`));
  const hasBody = method !== "GET" && method !== "DELETE";
  // A change always names its job or workflow by id, and another may have those digits as its name.
  const query = new URLSearchParams(method !== "GET" && /{(job|workflow)_id}/.test(template) ? { by: "id" } : {});
  for (const [name, value] of hasBody ? [] : fields) {
    for (const item of [value].flat()) if (item) query.append(name, item);
  }
  const body = hasBody ? JSON.stringify(Object.fromEntries(fields)) : undefined;
  return { method, path: query.size ? `${path}?${query}` : path, body };
}

/**
 * Parses an answer. Numbers in a payload or result keep their digits, which JavaScript would round.
 * @param {string} text
 */
function decode(text) {
  const answer = JSON.parse(text);
  const raw = Reflect.get(JSON, "rawJSON");
  /** @param {string} _ @param {unknown} value @param {{source: string}} [context] */
  const exact = (_, value, context) => (typeof value === "number" ? raw(context?.source) : value);
  for (const name of ["payload", "result"]) {
    if (raw && answer[name]) answer[name] = JSON.parse(text, exact)[name];
  }
  return answer;
}
