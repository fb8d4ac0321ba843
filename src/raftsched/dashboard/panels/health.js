// The node's verdict at the top of the overview: healthy, or each problem with its next step.

import { members, status } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { moment, relative } from "../lib/time.js";
import { link, notice, prose } from "../ui/layout.js";

/** @type {Record<string, string>} the page for a problem that names no run, job or queue */
const PAGES = {
  NODE: "nodes",
  ALARM: "alerts",
  CHANNEL: "alerts",
  NO_WORKER: "queues",
  NO_HANDLER: "queues",
  FAILING: "failures",
  DEAD_LETTERS: "failures",
  ALERT: "alerts",
};

export function health() {
  const { data, problem } = read("GET /api/health", {});
  // The frame of the page reports an outage.
  if (status().problem) return undefined;
  if (problem) {
    const reason = problem.status === 404 ? "Only nodes of release 0.3.0 or later judge it." : problem.message;
    return unknown(sentence(reason));
  }
  if (!data) return undefined;
  if (data.problems.length) {
    return h("section.stack.tight", { "aria-label": "Problems" }, data.problems.map(problemNotice));
  }
  if (data.verdict !== "HEALTHY") return unknown(data.summary);
  // A member of an earlier release tells its health to this page, but not to the judging node.
  const unwell = members().find(({ own }) => own && own.health !== "SERVING");
  return unwell
    ? unknown(`The work is in order, but see node ${unwell.id}.`)
    : notice("good", "The cluster is healthy", data.summary);
}

/** @param {string} reason */
const unknown = (reason) => notice("plain", "The cluster's health is not known", reason);

/** @param {Api.HealthProblem} problem */
function problemNotice({ kind, severe, summary, next_step, since_time, may_be_older, error, ...about }) {
  const path =
    (about.execution_id && `runs/${about.execution_id}`) ||
    (about.job_id && `jobs/${about.job_id}`) ||
    (about.queue && `queues/${about.queue}`) ||
    (about.node ? "nodes" : PAGES[kind ?? ""]);
  const since =
    since_time && `Since ${moment(since_time)} (${relative(since_time)})${may_be_older ? " or earlier" : ""}. `;
  // Other problems have a page that does the work of their command.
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
