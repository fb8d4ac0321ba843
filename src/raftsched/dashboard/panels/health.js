// The verdict at the top of the overview: healthy, or each problem with its next step.

import { members, openAlerts, status } from "../api/cluster.js";
import { h } from "../lib/dom.js";
import { plural, sentence, sum } from "../lib/format.js";
import { href, route } from "../lib/route.js";
import { code, link, notice, prose } from "../ui/layout.js";
import { errorLine } from "../ui/names.js";
import { look } from "../ui/status.js";
import { ago } from "../ui/times.js";

const SHOWN_ALERTS = 3;
/** @type {Record<string, string>} the alert that takes over from each alarm of the status, with a next step */
const ALERT_OF_ALARM = { DEAD_LETTERS: "TOO_MANY_DEAD_LETTERS", DISK: "DISK_FULL" };

export function health() {
  const { data: seen, problem } = status();
  const { data, pending, problem: unread } = openAlerts();
  if (!seen || problem || pending) return undefined;
  const alerts = data?.items ?? [];
  const problems = [
    ...nodeProblems(seen, alerts),
    unread && notice("warn", "Alerts cannot be read", sentence(unread.message)),
    ...alerts.slice(0, SHOWN_ALERTS).map(alertNotice),
    alerts.length > SHOWN_ALERTS && link("Show all alerts", "alerts"),
    unserved(
      seen.queues.filter(
        ({ name, ready, workers }) => ready && !workers && !alerts.some(({ queue }) => queue === name),
      ),
    ),
  ].filter(Boolean);
  if (problems.length || seen.health !== "SERVING") return h("div.stack.tight", {}, problems);
  const detail = `${plural(seen.nodes.length, "node")} connected, ${plural(seen.jobs, "job")} registered, no open alerts.`;
  return notice("good", "The cluster is healthy", detail);
}

/** @param {Api.Alert} alert */
export function alertNotice({ message, next_step, rule, execution_id, job_id, queue, node, raise_time, error }) {
  const path =
    (execution_id && `runs/${execution_id}`) ||
    (job_id && `jobs/${job_id}`) ||
    (queue && `queues/${queue}`) ||
    (node ? "nodes" : "");
  return notice(
    rule ? "warn" : "bad",
    message,
    [
      error && h("span.clamped", {}, errorLine(error)),
      nextStep(next_step),
      raise_time && h("span.detail.origin", {}, "Raised ", ago(raise_time), rule && ` by the rule ${rule}`),
    ],
    path && path !== route().path && inspect(path),
  );
}

/** @param {string} step advice that may end with a command */
const nextStep = (step) => prose(step.replace(/: (raftsched [^`]+)$/, ": `$1`"));

/** @param {string} path */
const inspect = (path) => h("a.button", { href: href(path) }, "Inspect");

/**
 * Reports the problems that have no alert yet.
 * @param {Api.GetStatusResponse} seen @param {Api.Alert[]} alerts
 */
function nodeProblems(seen, alerts) {
  const unwell = members().filter(
    ({ id, health }) =>
      id !== seen.node && health !== "SERVING" && health !== "CONNECTED" && !alerts.some(({ node }) => node === id),
  );
  const step = seen.has_quorum
    ? "Jobs still run. Check the node's process and network before another node fails."
    : "No job fires until a majority of the nodes is back.";
  const alarms = seen.alarms.filter(
    (alarm) => !alerts.some(({ kind }) => kind === (ALERT_OF_ALARM[alarm.kind ?? ""] ?? alarm.kind)),
  );
  return [
    ...unwell.map(({ id, health }) =>
      notice("bad", `Node ${id}: ${look(health).label.toLowerCase()}`, step, inspect("nodes")),
    ),
    ...alarms.map(({ message }) => notice("bad", prose(sentence(message)))),
  ];
}

/** @param {Api.Queue[]} queues */
function unserved(queues) {
  if (!queues.length) return undefined;
  const [{ name }, ...others] = queues;
  return notice(
    "warn",
    `No worker serves the queue ${name}${others.length ? ` and ${plural(others.length, "other")}` : ""}`,
    [
      `${plural(
        sum(queues, ({ ready }) => ready),
        "run",
      )} waiting. Start a worker with `,
      code(`--queue ${name}`),
      ".",
    ],
    inspect(`queues/${name}`),
  );
}
