// The dialog that creates or edits a concurrency or rate limit.

import { change } from "../api/change.js";
import { openDialog } from "../ui/dialog.js";
import { field, fields } from "../ui/fields.js";

const SCOPES = { QUEUE: "Queue", TENANT: "Tenant", HANDLER: "Handler" };
const BREAKERS = { off: "Off", on: "On" };
const HANDLER_BREAKERS = { ...BREAKERS, ignore: "Off, and no pace or ejections" };

/** @param {Api.Limit} [limit] */
export function openLimitDialog(limit) {
  const form = {
    scope: limit?.scope ?? "QUEUE",
    name: limit?.name ?? "",
    concurrency: `${limit?.concurrency || ""}`,
    rate: `${limit?.rate_per_s || ""}`,
    burst: `${limit?.burst || ""}`,
    weight: `${limit?.weight || ""}`,
    breaker: limit?.circuit_breaker ? "on" : limit?.ignore_streaks ? "ignore" : "off",
  };
  const number = { type: "number", min: 1, placeholder: "No limit" };
  const body = () =>
    fields(
      !limit && [
        field("Applies to", form, "scope", { choices: SCOPES }),
        field("Name", form, "name", { required: true }),
      ],
      field("Concurrent executions", form, "concurrency", number),
      field("Executions per second", form, "rate", { ...number, min: 0.001, step: 0.001 }),
      form.rate && field("Burst", form, "burst", { ...number, placeholder: "Same as the rate" }),
      form.scope === "TENANT" && field("Weight", form, "weight", { ...number, placeholder: "1" }),
      field("Circuit breaker", form, "breaker", { choices: form.scope === "HANDLER" ? HANDLER_BREAKERS : BREAKERS }),
    );
  const submit = () =>
    change("PUT /api/limits/{scope}/{name}", {
      scope: form.scope,
      name: form.name,
      concurrency: Number(form.concurrency),
      rate_per_s: Number(form.rate),
      burst: form.rate ? Number(form.burst) : 0,
      weight: form.scope === "TENANT" ? Number(form.weight) : 0,
      circuit_breaker: form.breaker === "on",
      ...(form.scope === "HANDLER" && form.breaker === "ignore" && { ignore_streaks: true }),
    });
  openDialog({ title: limit ? `Edit the limit on ${limit.name}` : "Set a limit", verb: "Save", body, submit });
}
