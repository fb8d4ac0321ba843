// The dialog that creates or edits a concurrency or rate limit.

import { change } from "../api/change.js";
import { latestItems } from "../api/client.js";
import { field, fields } from "../ui/fields.js";
import { openEditor } from "./editor.js";

const SCOPES = { QUEUE: "Queue", TENANT: "Tenant", HANDLER: "Handler" };
const BREAKERS = { off: "Off", on: "On" };
const HANDLER_BREAKERS = { ...BREAKERS, ignore: "Off, and no pace or ejections" };
const LABELS = {
  concurrency: "Concurrent executions",
  rate: "Executions per second",
  burst: "Burst",
  weight: "Weight",
  breaker: "Circuit breaker",
};

/** The node stores a limit with its defaults filled in. The form leaves them out, so that a burst follows its rate.
 * @param {Api.Limit | undefined} limit */
const formOf = (limit) => ({
  concurrency: `${limit?.concurrency || ""}`,
  rate: `${limit?.rate_per_s || ""}`,
  burst: limit?.burst && limit.burst !== Math.max(1, Math.floor(limit.rate_per_s)) ? `${limit.burst}` : "",
  weight: limit && limit.weight > 1 ? `${limit.weight}` : "",
  breaker: limit?.circuit_breaker ? "on" : limit?.ignore_streaks ? "ignore" : "off",
});

/** @param {number} [inherited] the default limit's value, which applies while the field is empty */
const number = (inherited) => ({
  type: "number",
  min: 1,
  placeholder: inherited ? `As the default limit: ${inherited}` : "No limit",
});

/** @param {Api.Limit | undefined} inherited */
const weightHint = (inherited) =>
  inherited && inherited.weight > 1
    ? `The default limit's weight of ${inherited.weight} applies only to tenants without a limit.`
    : undefined;

/** @param {Api.Limit} [limit] */
export function openLimitDialog(limit) {
  const target = { scope: limit?.scope ?? "QUEUE", name: limit?.name ?? "" };
  /** @param {Api.Limit[]} limits */
  const inherited = (limits) =>
    limits.find(({ is_default }) => is_default && target.scope === "TENANT" && target.name !== "*");
  return openEditor({
    title: limit ? `Edit the limit on ${limit.name}` : "Set a limit",
    noun: "limit",
    load: () => latestItems("GET /api/limits", {}),
    find: (limits) => limits.find(({ scope, name }) => scope === target.scope && name === target.name),
    formOf,
    labels: LABELS,
    body: (form, _, limits) =>
      fields(
        !limit && [
          field("Applies to", target, "scope", { choices: SCOPES }),
          field("Name", target, "name", { required: true }),
        ],
        field(LABELS.concurrency, form, "concurrency", number(inherited(limits)?.concurrency)),
        field(LABELS.rate, form, "rate", { ...number(inherited(limits)?.rate_per_s), min: 0.001, step: 0.001 }),
        form.rate && field(LABELS.burst, form, "burst", { ...number(), placeholder: "Same as the rate" }),
        target.scope === "TENANT" &&
          field(LABELS.weight, form, "weight", { ...number(), placeholder: "1", hint: weightHint(inherited(limits)) }),
        field(LABELS.breaker, form, "breaker", { choices: target.scope === "HANDLER" ? HANDLER_BREAKERS : BREAKERS }),
      ),
    save: (form, stored) =>
      change("PUT /api/limits/{scope}/{name}", {
        ...target,
        expected_etag: stored?.etag ?? "",
        concurrency: Number(form.concurrency),
        rate_per_s: Number(form.rate),
        burst: form.rate ? Number(form.burst) : 0,
        weight: target.scope === "TENANT" ? Number(form.weight) : 0,
        circuit_breaker: form.breaker === "on",
        ...(target.scope === "HANDLER" && form.breaker === "ignore" && { ignore_streaks: true }),
      }),
  });
}
