// The top of the overview: either "healthy", or one list of the problems and of the largest
// causes of failures.

import { members, status } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { moment, relative } from "../lib/time.js";
import { icon } from "../ui/icon.js";
import { card, link, notice, prose } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { closeCircuitButton } from "./circuits.js";
import { causeTable, largestCauses } from "./failure-causes.js";

/**
 * The page to link to for each kind of problem, if the problem names no execution, job or queue.
 * @type {Record<string, string>}
 */
const PAGES = {
  NODE: "nodes",
  LINK: "nodes",
  ALARM: "alerts",
  CHANNEL: "alerts",
  NO_WORKER: "queues",
  NO_HANDLER: "queues",
  WORKER_ABSENT: "workers",
  WORKER_STALLED: "workers",
  WORKER_EJECTED: "workers",
  WORKER_PROBED: "workers",
  HANDLER_PACED: "failures",
  FAILING: "failures",
  DEAD_LETTERS: "failures",
  ALERT: "alerts",
  SIZE_BUDGET: "nodes",
};

export function health() {
  const { data, problem } = read("GET /api/health", {});
  const causes = largestCauses();
  // If the node is unreachable, shell/frame.js already reports that.
  if (status().problem) return undefined;
  if (data?.problems.length || causes.groups.length) return problemList(data?.problems ?? [], causes);
  if (problem) {
    const reason = problem.status === 404 ? "Only nodes of release 0.3.0 or later report it." : problem.message;
    return unknown(sentence(reason));
  }
  if (!data) return undefined;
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

/**
 * Lists the problems of nodes and workers, then the largest causes of failures, and then the failing jobs with another
 * cause. A flood of one error thus cannot hide that a nightly job has failed.
 * @param {Api.HealthProblem[]} problems @param {ReturnType<typeof largestCauses>} causes
 */
function problemList(problems, { reading, groups }) {
  const shown = new Set(groups.map(({ id }) => id));
  /** @param {Api.HealthProblem} problem */
  const isFailure = ({ kind }) => kind === "FAILING" || kind === "DEAD_LETTERS";
  const isCovered = reading.pending || groups.length > 0;
  const rest = problems.filter(
    (one) => !shown.has(one.failure_group) && !(isCovered && isFailure(one) && (reading.pending || !one.execution_id)),
  );
  /** @param {Api.HealthProblem} problem */
  const hasShownError = ({ worker, handler }) =>
    groups.some((group) => group.handlers.includes(handler) && group.workers.some(({ name }) => name === worker));
  /** @param {Api.HealthProblem[]} some */
  const lines = (some) =>
    some.length > 0 &&
    h(
      "ul.lines.problems",
      {},
      some.map((one) => problemLine(hasShownError(one) ? { ...one, error: "" } : one)),
    );
  return card(
    "Problems",
    groups.length > 0 && link("All failures", "failures"),
    lines(rest.filter((one) => !isFailure(one))),
    problems.some(isFailure) || groups.length
      ? loaded(reading, (response) => groups.length > 0 && causeTable(groups, response))
      : undefined,
    lines(rest.filter(isFailure)),
  );
}

/** @param {Api.HealthProblem} problem */
function problemLine({ kind, severe, summary, next_step, since_time, may_be_older, error, ...about }) {
  const path =
    ((about.worker || kind === "WORKER_PROBED") && "workers") ||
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
  return h(
    "li",
    { class: severe ? "bad" : "warn" },
    icon("warning"),
    h(
      "div",
      {},
      path ? link(summary, path) : h("strong", {}, summary),
      h("p.detail", {}, error && h("span.clamped", {}, error), since, prose(step)),
      kind === "HANDLER_PACED" && about.handler && closeCircuitButton("handler", about.handler),
    ),
  );
}
