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

/** @param {Api.Limit | undefined} limit */
const formOf = (limit) => ({
  concurrency: `${limit?.concurrency || ""}`,
  rate: `${limit?.rate_per_s || ""}`,
  burst: `${limit?.burst || ""}`,
  weight: `${limit?.weight || ""}`,
  breaker: limit?.circuit_breaker ? "on" : limit?.ignore_streaks ? "ignore" : "off",
});

/** @param {Api.Limit} [limit] */
export function openLimitDialog(limit) {
  const target = { scope: limit?.scope ?? "QUEUE", name: limit?.name ?? "" };
  const mayInherit = () => target.scope === "TENANT" && target.name !== "*";
  const number = () => ({ type: "number", min: 1, placeholder: mayInherit() ? "As the default limit" : "No limit" });
  return openEditor({
    title: limit ? `Edit the limit on ${limit.name}` : "Set a limit",
    noun: "limit",
    load: () => latestItems("GET /api/limits", {}),
    find: (limits) => limits.find(({ scope, name }) => scope === target.scope && name === target.name),
    findDefault: (limits) => limits.find(({ scope, is_default }) => is_default && scope === target.scope),
    formOf,
    labels: LABELS,
    body: (form) =>
      fields(
        !limit && [
          field("Applies to", target, "scope", { choices: SCOPES }),
          field("Name", target, "name", { required: true }),
        ],
        field(LABELS.concurrency, form, "concurrency", number()),
        field(LABELS.rate, form, "rate", { ...number(), min: 0.001, step: 0.001 }),
        form.rate && field(LABELS.burst, form, "burst", { ...number(), placeholder: "Same as the rate" }),
        target.scope === "TENANT" && field(LABELS.weight, form, "weight", { ...number(), placeholder: "1" }),
        field(LABELS.breaker, form, "breaker", { choices: target.scope === "HANDLER" ? HANDLER_BREAKERS : BREAKERS }),
      ),
    save: (form) =>
      change("PUT /api/limits/{scope}/{name}", {
        ...target,
        concurrency: Number(form.concurrency),
        rate_per_s: Number(form.rate),
        burst: form.rate ? Number(form.burst) : 0,
        weight: target.scope === "TENANT" ? Number(form.weight) : 0,
        circuit_breaker: form.breaker === "on",
        ...(target.scope === "HANDLER" && form.breaker === "ignore" && { ignore_streaks: true }),
      }),
  });
}
