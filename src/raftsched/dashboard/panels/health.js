// The health summary at the top of the overview: either "healthy", or each problem with a suggested next step.

import { members, status } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { moment, relative } from "../lib/time.js";
import { link, notice, prose } from "../ui/layout.js";

/**
 * The page to link to for each kind of problem, if the problem names no execution, job or queue.
 * @type {Record<string, string>}
 */
const PAGES = {
  NODE: "nodes",
  ALARM: "alerts",
  CHANNEL: "alerts",
  NO_WORKER: "queues",
  NO_HANDLER: "queues",
  WORKER_ABSENT: "workers",
  WORKER_EJECTED: "workers",
  FAILING: "failures",
  DEAD_LETTERS: "failures",
  ALERT: "alerts",
  SIZE_BUDGET: "nodes",
};

export function health() {
  const { data, problem } = read("GET /api/health", {});
  // If the node is unreachable, shell/frame.js already reports that.
  if (status().problem) return undefined;
  if (problem) {
    const reason = problem.status === 404 ? "Only nodes of release 0.3.0 or later report it." : problem.message;
    return unknown(sentence(reason));
  }
  if (!data) return undefined;
  if (data.problems.length) {
    return h("section.stack.tight", { "aria-label": "Problems" }, data.problems.map(problemNotice));
  }
  if (data.verdict !== "HEALTHY") return unknown(data.summary);
  // A member that runs an older release reports its health to the browser, but not to the node that computed the
  // verdict.
  const unhealthy = members().find(({ ownStatus }) => ownStatus && ownStatus.health !== "SERVING");
  const { storage } = data;
  const isNotable = storage?.evicted_until_time || storage?.disks.some(({ full_time }) => full_time);
  return unhealthy
    ? unknown(`Jobs are running normally, but check node ${unhealthy.id}.`)
    : notice("good", "The cluster is healthy", isNotable ? prose(`${data.summary} ${storage?.summary}`) : data.summary);
}

/** @param {string} reason */
const unknown = (reason) => notice("plain", "The cluster's health is not known", reason);

/** @param {Api.HealthProblem} problem */
function problemNotice({ kind, severe, summary, next_step, since_time, may_be_older, error, ...about }) {
  const path =
    (about.worker && "workers") ||
    (about.execution_id && `runs/${about.execution_id}`) ||
    (about.job_id && `jobs/${about.job_id}`) ||
    (about.queue && `queues/${about.queue}`) ||
    (about.node ? "nodes" : PAGES[kind ?? ""]);
  const since =
    since_time && `Since ${moment(since_time)} (${relative(since_time)})${may_be_older ? " or earlier" : ""}. `;
  // Only alarms and alerts show their command line. The other problems link to a page that can do the same.
  const step =
    about.command && (kind === "ALARM" || kind === "ALERT")
      ? next_step.replace(/\.$/, () => `: \`${about.command}\``)
      : next_step;
  return notice(severe ? "bad" : "warn", path ? link(summary, path) : summary, [
    error && h("span.clamped", {}, error),
    since,
    prose(step),
  ]);
}
