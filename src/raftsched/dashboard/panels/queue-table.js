// The table of queues with their backlogs, and the button that pauses or resumes a queue.

import { change } from "../api/change.js";
import { call } from "../api/client.js";
import { may, mayUseQueue } from "../api/rights.js";
import { openPauseDialog } from "../dialogs/pause.js";
import { h } from "../lib/dom.js";
import { count, listedFew, rate } from "../lib/format.js";
import { duration, durationMs, MINUTE_MS } from "../lib/time.js";
import { action } from "../ui/action.js";
import { NOTHING } from "../ui/layout.js";
import { queueLink } from "../ui/names.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";

/** @param {Api.QueueStatus} queue */
export const queueBadge = ({ pause, ready, workers }) =>
  pause ? badge("PAUSED") : ready > 0 && !workers && badge("NO_WORKER");

/**
 * Lists the namespaces whose executions wait, unless that is only the default namespace.
 * @param {Api.QueueStatus} queue
 */
export const otherNamespaces = ({ waiting_namespaces: names }) =>
  names.some((name) => name !== "default") && listedFew(names, 5);

/** @param {Api.QueueStatus} queue */
export function oldestWait({ oldest_ready_age }) {
  const ageMs = durationMs(oldest_ready_age);
  return oldest_ready_age ? h("span", { class: ageMs > MINUTE_MS && "warn inked" }, duration(ageMs)) : NOTHING;
}

/** @param {Api.QueueStatus} queue */
export function queueSwitch({ name, pause }) {
  if (!mayUseQueue(name)) return undefined;
  if (pause)
    return action("Resume", "ResumeQueue", () => change("POST /api/queues/{name}:resume", { name }), { about: name });
  const effect =
    "Workers take nothing more from this queue. Its jobs still become due, and executions in progress continue.";
  const askToPause = () =>
    openPauseDialog(
      name,
      effect,
      (note) => change("POST /api/queues/{name}:pause", { name, note }),
      async () => (await call("GET /api/queues/{name}", { name, linearizable: true })).pause?.note ?? "",
    );
  return action("Pause", "PauseQueue", askToPause, { about: name });
}

/** @param {Api.QueueStatus[]} queues @param {boolean} whole also show the workers, the rates and the actions */
export function queueTable(queues, whole = true) {
  return table(queues, ({ name }) => name, [
    [
      "Queue",
      (queue) =>
        twoLines(
          h("div.caption", {}, queueLink(queue.name), queueBadge(queue)),
          otherNamespaces(queue) && `Waiting in ${otherNamespaces(queue)}`,
        ),
    ],
    ["Waiting", ({ ready }) => count(ready), "number"],
    ["Longest wait", oldestWait, "number"],
    ["Running", ({ running }) => count(running), "number"],
    whole && ["Workers", ({ workers }) => count(workers), "number"],
    whole && ["Succeeding", ({ rates }) => rate(rates?.succeeded_per_s ?? 0), "number"],
    whole && ["Failing", ({ rates }) => rate(rates?.failed_per_s ?? 0), "number"],
    whole && may("PauseQueue") && ["Actions", queueSwitch, "actions"],
  ]);
}
