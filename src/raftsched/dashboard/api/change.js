// Makes a change exactly once, even if the call has to be repeated on another node, and shows its effect.

import { call } from "./client.js";
import { reload } from "./readings.js";
import { reader } from "./rights.js";

/** The latest change that is not known to have happened. If the reader tries it again, it keeps its key. */
let unconfirmed = { content: "", key: "" };

/**
 * @template {import("./client.js").Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request
 */
export async function change(endpoint, request) {
  const content = JSON.stringify([endpoint, request]);
  // crypto.randomUUID is missing on plain HTTP.
  if (content !== unconfirmed.content)
    unconfirmed = { content, key: crypto.getRandomValues(new BigUint64Array(2)).join("-") };
  // A stated name would stand before the person's own in the audit trail.
  const isPerson = reader()?.caller?.proof === "PROXY";
  const headers = { "Idempotency-Key": unconfirmed.key, ...(!isPerson && { "Raftsched-Caller": "dashboard" }) };
  const answer = await call(endpoint, request, { headers });
  unconfirmed = { content: "", key: "" };
  reload(/** @type {{index?: number}} */ (answer).index);
  return answer;
}
