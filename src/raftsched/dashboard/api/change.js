// Makes a change exactly once, even if the call has to be repeated on another node, and shows its effect.

import { call } from "./client.js";
import { read, reload } from "./readings.js";

/** The latest change that is not known to have happened. If the reader tries it again, it keeps its key. */
let unconfirmed = { content: "", key: "" };

export const access = () => read("GET /api/access", {}, { everyMs: 60_000 }).data;

/** Tells whether to offer actions. The API enforces the role by itself. */
export const mayChange = () => access()?.role === "write";

/**
 * @template {import("./client.js").Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request
 */
export async function change(endpoint, request) {
  const content = JSON.stringify([endpoint, request]);
  // crypto.randomUUID is missing on plain HTTP.
  if (content !== unconfirmed.content)
    unconfirmed = { content, key: crypto.getRandomValues(new BigUint64Array(2)).join("-") };
  const headers = { "Idempotency-Key": unconfirmed.key, "Raftsched-Caller": "dashboard" };
  const answer = await call(endpoint, request, { headers });
  unconfirmed = { content: "", key: "" };
  reload(/** @type {{index?: number}} */ (answer).index);
  return answer;
}
