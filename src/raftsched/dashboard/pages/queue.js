// One queue: why its runs wait, and the workers that serve it.

import { read } from "../api/readings.js";
import { plural, rate } from "../lib/format.js";
import { explainQueue } from "../panels/explanation.js";
import { oldestWait, queueBadge, queueSwitch } from "../panels/queue-table.js";
import { card, facts, heading, link } from "../ui/layout.js";
import { loadedPage } from "../ui/loaded.js";
import { workerList } from "./workers.js";

/** @param {string} name */
export function queuePage(name) {
  return loadedPage(name, read("GET /api/queues/{name}", { name }), (queue) => [
    heading(name, { parent: link("Queues", "queues"), badge: queueBadge(queue), actions: queueSwitch(queue) }),
    explainQueue(name),
    card(
      "Now",
      link("Jobs of this queue", "jobs", { queue: name }),
      facts({
        Waiting: link(plural(queue.ready, "run"), "runs", { queue: name, status: "waiting" }),
        "Longest wait": oldestWait(queue),
        Running: link(plural(queue.running, "run"), "runs", { queue: name, status: "running" }),
        Arriving: rate(queue.rates?.ready_per_s ?? 0),
        Succeeding: rate(queue.rates?.succeeded_per_s ?? 0),
        Failing: rate(queue.rates?.failed_per_s ?? 0),
      }),
    ),
    card("Workers", undefined, workerList(name)),
  ]);
}
