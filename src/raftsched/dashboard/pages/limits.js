// The Limits page: the concurrency and rate limits on queues, tenants and handlers, with their current usage.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { may } from "../api/rights.js";
import { meter } from "../charts/meter.js";
import { irreversibleAction } from "../dialogs/final.js";
import { openLimitDialog } from "../dialogs/limit.js";
import { h } from "../lib/dom.js";
import { count, words } from "../lib/format.js";
import { route } from "../lib/route.js";
import { closeCircuitButton } from "../panels/circuits.js";
import { action } from "../ui/action.js";
import { empty, heading, NOTHING, sheet } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";
import { queueLink } from "../ui/names.js";
import { table, twoLines } from "../ui/table.js";

const SHOWN_HANDLERS = 5;

export function limitsPage() {
  const reading = read("GET /api/limits", { limit: PAGE_SIZE, cursor: route().query.cursor });
  return [
    heading("Limits", {
      detail: "Bounds on concurrency and rate, exact for the whole cluster",
      actions: action("Set a limit", "PutLimit", () => openLimitDialog(), { variant: "primary" }),
    }),
    sheet(
      paged(reading, empty("No limits", "Executions start as fast as workers take them."), (limits) =>
        table(limits, ({ scope, name }) => `${scope} ${name}`, [
          [
            "Limit",
            ({ scope, name, weight, is_default, circuit_breaker, open_circuits, ignore_streaks, warning }) =>
              twoLines(scope === "QUEUE" ? queueLink(name) : name, [
                words(scope ?? ""),
                weight > 1 && `, weight ${weight}`,
                is_default && ", the default for each",
                circuit_breaker && `, circuit breaker ${open_circuits ? "open" : "closed"}`,
                ignore_streaks && ", ignores streaks",
                warning && `. ${warning}`,
              ]),
          ],
          ["Running", inUse, "wide"],
          [
            "Rate",
            ({ rate_per_s, burst }) =>
              rate_per_s ? twoLines(`${count(rate_per_s)}/s`, burst > 0 && `burst ${count(burst)}`) : NOTHING,
            "number",
          ],
          limits.some(({ open_circuits }) => open_circuits) && ["Open breakers", openBreakers],
          may("PutLimit") && ["Actions", actions, "actions"],
        ]),
      ),
    ),
  ];
}

/** @param {Api.Limit} limit */
function inUse(limit) {
  const { name, leased, concurrency } = limit;
  if (limit.is_default) return concurrency ? `up to ${count(concurrency)} each` : NOTHING;
  if (!concurrency) return count(leased);
  const isFull = leased >= concurrency;
  return [
    `${count(leased)} of ${count(concurrency)}`,
    isFull && ", full",
    meter(name, leased / concurrency, isFull ? "warn" : "busy"),
  ];
}

/** @param {Api.Limit} limit */
function openBreakers({ scope, name, open_circuits, open_handlers }) {
  if (!open_circuits) return NOTHING;
  const names = name === "*" ? (open_handlers ?? []) : [name];
  return [
    names
      .slice(0, SHOWN_HANDLERS)
      .map((one) => h("div.row", {}, one, closeCircuitButton(`${scope}`.toLowerCase(), one))),
    names.length > SHOWN_HANDLERS && `and ${count(names.length - SHOWN_HANDLERS)} more`,
  ];
}

/** @param {Api.Limit} limit */
function actions(limit) {
  const { scope, name } = limit;
  const about = `the limit on ${name}`;
  return [
    action("Edit", "PutLimit", () => openLimitDialog(limit), { about }),
    irreversibleAction(
      "Delete",
      "DeleteLimit",
      about,
      scope === "TENANT" && !limit.is_default
        ? "The tenant gets the default limit if there is one. Otherwise its throttled executions start at once."
        : "The executions that it throttles become available to workers immediately.",
      () => change("DELETE /api/limits/{scope}/{name}", { scope, name }),
    ),
  ];
}
