// Sends the API requests that change something, and then reloads the page's data. Each change carries an idempotency
// key, so it takes effect only once even if the request is retried on another node.

import { asProblem, call } from "./client.js";
import { reload } from "./readings.js";
import { currentUser } from "./rights.js";

// These statuses leave open whether the change was made, by this request or by an earlier one with the same key.
const UNDECIDED = [401, 408, 499];

// These changes set a state, so a repeat does no harm. Each gets a new key: under the old one, the cluster would skip it
// even though somebody else has changed that state since.
const SETS_STATE = /^(PUT|PATCH) |^DELETE \/api\/(limits|calendars)\/|:(pause|resume|close)$/;

/** The latest change whose outcome is unknown. If the user submits it again, it reuses its idempotency key. */
let unconfirmed = { content: "", key: "" };
/** The tag of the latest confirmed change. The next key releases it, so that the cluster can forget it. */
let confirmedTag = "0".repeat(32);

/** Browsers do not provide crypto.randomUUID to pages that are served over plain HTTP. */
function newTag() {
  return [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

/**
 * Makes the change and returns the response. Throws a Problem if the request fails.
 * @template {import("./client.js").Endpoint} E
 * @param {E} endpoint @param {Api.Calls[E]["request"]} request @param {number} [workMs] see Options
 */
export async function change(endpoint, request, workMs) {
  const content = JSON.stringify([endpoint, request]);
  if (content !== unconfirmed.content || SETS_STATE.test(endpoint))
    unconfirmed = { content, key: `auto.${newTag()}.${confirmedTag}` };
  const { key } = unconfirmed;
  // If a proxy has authenticated the user, a Raftsched-Caller header would put "dashboard" before the user's name in
  // the audit trail.
  const isPerson = currentUser()?.caller?.proof === "PROXY";
  const headers = { "Idempotency-Key": key, ...(!isPerson && { "Raftsched-Caller": "dashboard" }) };
  const response = await call(endpoint, request, { headers, workMs }).catch((error) => {
    // The cluster would repeat a refusal for the same key, even after its cause is gone.
    const { status } = asProblem(error);
    if (status >= 400 && status < 500 && !UNDECIDED.includes(status)) unconfirmed = { content: "", key: "" };
    throw error;
  });
  unconfirmed = { content: "", key: "" };
  confirmedTag = key.split(".")[1] ?? confirmedTag;
  reload(/** @type {{index?: number}} */ (response).index);
  return response;
}
