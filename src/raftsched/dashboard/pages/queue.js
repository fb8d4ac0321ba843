// The page of one queue: why its executions are waiting, its counts, its history, and the workers that serve it.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { plural, rate } from "../lib/format.js";
import { explainQueue } from "../panels/explanation.js";
import { queueHistory } from "../panels/queue-history.js";
import { oldestWait, otherNamespaces, queueBadge, queueSwitch } from "../panels/queue-table.js";
import { card, facts, heading, link } from "../ui/layout.js";
import { loadedPage } from "../ui/loaded.js";
import { OUTLOOK, workerList } from "./workers.js";

/** @param {string} name */
export function queuePage(name) {
  const outlook = read("GET /api/queues/{name}/outlook", { name }, OUTLOOK);
  const later = outlook.problem ? undefined : outlook.data;
  return loadedPage(name, read("GET /api/queues/{name}", { name }), (queue) => [
    heading(name, { parent: link("Queues", "queues"), badge: queueBadge(queue), actions: queueSwitch(queue) }),
    explainQueue(name),
    h(
      "div.pairs",
      {},
      card(
        "Now",
        link("Jobs of this queue", "jobs", { queue: name }),
        facts({
          Waiting: link(plural(queue.ready, "execution"), "runs", { queue: name, status: "ready" }),
          "Waiting in namespaces": otherNamespaces(queue),
          "Longest wait": oldestWait(queue),
          Running: link(plural(queue.running, "execution"), "runs", { queue: name, status: "running" }),
          Retrying:
            later &&
            link(atLeast(later.retrying, "execution", later.retrying_is_partial), "runs", {
              queue: name,
              status: "retrying",
            }),
          Scheduled:
            later &&
            link(atLeast(later.scheduled, "job", later.scheduled_is_partial), "jobs", {
              queue: name,
              status: "SCHEDULED",
            }),
        }),
      ),
      card(
        "Rates",
        "over the last minute",
        facts({
          Arriving: rate(queue.rates?.ready_per_s ?? 0),
          Succeeding: rate(queue.rates?.succeeded_per_s ?? 0),
          Failing: rate(queue.rates?.failed_per_s ?? 0),
        }),
      ),
    ),
    queueHistory(name),
    card("Workers", undefined, workerList(queue)),
  ]);
}

/**
 * Formats a count. `isPartial` means that the node stopped counting early, so the count is a lower bound.
 * @param {number} amount @param {string} noun @param {boolean} isPartial
 */
function atLeast(amount, noun, isPartial) {
  if (!isPartial) return plural(amount, noun);
  return amount ? `At least ${plural(amount, noun)}` : "Not counted";
}
