// Lists bulk actions with their progress. They run in the cluster, so they continue after the page is closed.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { meter } from "../charts/meter.js";
import { h } from "../lib/dom.js";
import { count, words } from "../lib/format.js";
import { ms, now } from "../lib/time.js";
import { action } from "../ui/action.js";
import { card, code, link } from "../ui/layout.js";
import { callerName } from "../ui/names.js";
import { conditions } from "../ui/selection.js";
import { badge } from "../ui/status.js";
import { ago } from "../ui/times.js";

const RECENT_MS = 30_000;
const OPEN_REFUSALS = 5;

/** Shows the bulk actions that are in progress or have just ended. */
export function bulkProgress() {
  const { data } = read("GET /api/bulk-actions", { limit: 5 });
  const recent = data?.items.filter(({ end_time }) => !end_time || now() - ms(end_time) < RECENT_MS) ?? [];
  return recent.length > 0 && card("Bulk actions", link("All bulk actions", "changes"), bulkList(recent));
}

/** @param {Api.BulkAction[]} actions */
export const bulkList = (actions) => h("ul.lines", {}, actions.map(line));

/** @param {Api.BulkAction} bulk */
function line(bulk) {
  const { id, kind, status, changed, expected, refused, refusals, progress, caller, create_time } = bulk;
  const unmatched = status === "DONE" ? expected - changed - refused : 0;
  const isPartial = status === "DONE" && refused > 0;
  const path = kind?.endsWith("_JOBS") ? "jobs" : "runs";
  const stop =
    status === "RUNNING" &&
    action("Stop", "CancelBulkAction", () => change("POST /api/bulk-actions/{id}:cancel", { id }), {
      about: `bulk action ${id}`,
    });
  return h(
    "li",
    { key: id },
    h(
      "div.row.spread",
      {},
      h(
        "span",
        {},
        h("strong", {}, words(kind ?? "")),
        `: ${count(changed)}`,
        expected > 0 && ` of ${count(expected)}`,
      ),
      h(
        "div.row",
        {},
        h("span.detail", {}, callerName(caller), " · ", ago(create_time)),
        badge(isPartial ? "PARTLY_DONE" : status),
        stop,
      ),
    ),
    h(
      "p.detail",
      {},
      conditions(bulk).map(([label, value], at) => [at > 0 && " · ", `${label}: `, h("bdi", {}, code(value))]),
    ),
    status === "RUNNING" && meter(`Bulk action ${id}`, progress),
    unmatched > 0 && h("p.detail", {}, `${count(unmatched)} no longer matched.`),
    refused > 0 &&
      h(
        "details",
        { open: refused <= OPEN_REFUSALS },
        h("summary", {}, `${count(refused)} refused`),
        refusals.map((one) => h("p.detail", {}, link(`#${one.id}`, `${path}/${one.id}`), `: ${one.message}`)),
      ),
  );
}
