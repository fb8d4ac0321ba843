// The top of the overview: either "healthy", or one list of the problems and of the largest
// causes of failures.

import { isOutOfContact, members } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { moment, relative } from "../lib/time.js";
import { icon } from "../ui/icon.js";
import { card, link, notice, prose } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { closeCircuitButton } from "./circuits.js";
import { causeTable, largestCauses, minorCauses, minorLine } from "./failure-causes.js";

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
  WORKER_WARNING: "workers",
  WORKER_EJECTED: "workers",
  WORKER_PROBED: "workers",
  HANDLER_PACED: "failures",
  FAILING: "failures",
  DEAD_LETTERS: "failures",
  ALERT: "alerts",
  STANDARD_ERROR: "alerts",
  SIZE_BUDGET: "nodes",
};

// The kinds of problems that follow the table of causes, in their order.
const LATER_KINDS = ["FAILING", "DEAD_LETTERS", "STANDARD_ERROR", "ALERT"];

export function health() {
  const { data, problem } = read("GET /api/health", {});
  const causes = largestCauses();
  // If the node is unreachable, shell/frame.js already reports that.
  if (isOutOfContact()) return undefined;
  if (data?.problems.length || causes.groups.length) return problemList(data?.problems ?? [], causes);
  if (problem) return unknown(sentence(problem.message));
  if (!data) return undefined;
  if (data.verdict !== "HEALTHY") return unknown(data.summary);
  // A member may have told the browser of a problem that the node which computed the verdict has not heard of yet.
  const unhealthy = members().find(({ ownStatus }) => ownStatus && ownStatus.health !== "SERVING");
  const { storage } = data;
  const isNotable = storage?.evicted_until_time || storage?.disks.some(({ full_time }) => full_time);
  return unhealthy
    ? unknown(`Jobs are running normally, but check node ${unhealthy.id}.`)
    : notice("good", "The cluster is healthy", prose(isNotable ? `${data.summary} ${storage?.summary}` : data.summary));
}

/** @param {string} reason */
const unknown = (reason) => notice("plain", "The cluster's health is not known", prose(reason));

/**
 * Lists the problems of nodes, workers and hosts, then the largest causes of failures, and then the failing jobs with
 * another cause. A flood of one error thus cannot hide that a nightly job has failed. Commands that wrote to standard
 * error, the alerts of rules, the causes for which no job is failing any more, and the minor failures follow.
 * @param {Api.HealthProblem[]} problems @param {ReturnType<typeof largestCauses>} causes
 */
function problemList(problems, { reading, groups }) {
  const shown = new Set(groups.map(({ id }) => id));
  const isCovered = reading.pending || groups.length > 0;
  /** @param {Api.HealthProblem} one */
  const isRepeated = (one) =>
    (shown.has(one.failure_group) && !isMinor(one) && !isWaitingRetry(one)) ||
    (one.kind === "FAILING" && reading.pending) ||
    (one.kind === "DEAD_LETTERS" && isCovered) ||
    (one.kind === "ALERT" && problems.some((other) => explains(other, one)));
  const rest = Map.groupBy(
    problems.filter((one) => !isRepeated(one) && !isMinor(one)),
    ({ kind }) => LATER_KINDS.find((later) => later === kind) ?? "first",
  );
  const minor = problems.filter(isMinor);
  // A minor group outlasts its problem if its lines have succeeded since.
  const outlasting = groups.filter(({ id }) => minor.every(({ failure_group }) => failure_group !== id));
  const { current = [], earlier = [] } = Object.groupBy(
    groups.filter(({ is_minor }) => !is_minor),
    (group) => (problems.some((one) => mayFailWith(one, group)) ? "current" : "earlier"),
  );
  /** @param {Api.HealthProblem} problem */
  const hasShownError = ({ worker, handler }) =>
    groups.some((group) => group.handlers.includes(handler) && group.workers.some(({ name }) => name === worker));
  /** @param {Api.HealthProblem[]} some */
  const lines = (some = []) => some.map((one) => problemLine(hasShownError(one) ? { ...one, error: "" } : one));
  /** @param {import("../lib/dom.js").Child[]} items */
  const list = (items) => items.length > 0 && h("ul.lines.problems", {}, items);
  return card(
    "Problems",
    [
      problems.some(({ kind }) => kind === "ALERT") && link("All alerts", "alerts"),
      groups.length > 0 && link("All failures", "failures"),
    ],
    list(lines(rest.get("first"))),
    groups.length || problems.some(({ kind }) => kind === "FAILING" || kind === "DEAD_LETTERS")
      ? loaded(
          reading,
          (response) => current.length > 0 && causeTable(current, response, earlier.length ? null : groups),
        )
      : undefined,
    list(LATER_KINDS.flatMap((kind) => lines(rest.get(kind)))),
    earlier.length > 0 &&
      reading.data && [h("p.detail", {}, "Earlier failures"), causeTable(earlier, reading.data, groups)],
    list([...minor.map(minorProblem), ...minorCauses(outlasting)]),
  );
}

/**
 * Whether the problem may be about a job that is failing with the group's cause. A handler's problem names only one of
 * its causes, and the problem that counts the remaining jobs names none.
 * @param {Api.HealthProblem} problem @param {Api.FailureGroup} group
 */
const mayFailWith = ({ kind, failure_group, handler }, { id, handlers }) =>
  kind === "FAILING" &&
  (!failure_group || failure_group === id || (handler !== SHELL_HANDLER && handlers.includes(handler)));

/**
 * Whether the problem is that of a minor failure group. Any other problem of a failed execution names its queue.
 * @param {Api.HealthProblem} problem
 */
const isMinor = ({ kind, failure_group, queue }) => kind === "FAILING" && !!failure_group && !queue;

/**
 * Whether the problem names the job of a Celery retry. The row of its cause leads only to the run that was left behind.
 * @param {Api.HealthProblem} problem
 */
const isWaitingRetry = ({ job_id, execution_id }) => !!job_id && !execution_id;

/** @param {Api.HealthProblem} problem */
const minorProblem = ({ summary, next_step, failure_group }) => minorLine(summary, prose(next_step), failure_group);

/**
 * Whether a problem is about the job of a rule's alert, or says that nothing can run in the job's queue.
 * @param {Api.HealthProblem} problem @param {Api.HealthProblem} alert
 */
const explains = ({ kind, job_id, queue }, alert) =>
  kind === "NO_WORKER" ? !!queue && queue === alert.queue : kind !== "ALERT" && !!job_id && job_id === alert.job_id;

/** @param {Api.HealthProblem} problem */
function problemLine({ kind, severe, summary, next_step, since_time, may_be_older, error, ...about }) {
  const isHost = kind === "NO_WORKER" && about.handler === SHELL_HANDLER;
  const path =
    (isHost && "hosts") ||
    ((about.worker || kind === "WORKER_PROBED") && "workers") ||
    (about.execution_id && `runs/${about.execution_id}`) ||
    (about.job_id && `jobs/${about.job_id}`) ||
    (about.queue && `queues/${about.queue}`) ||
    (about.node ? "nodes" : PAGES[kind ?? ""]);
  const since =
    since_time && `Since ${moment(since_time)} (${relative(since_time)})${may_be_older ? " or earlier" : ""}. `;
  // Only these problems show their command line. The others link to a page that can do the same.
  const step =
    about.command && ["ALARM", "ALERT", "WORKER_ABSENT"].includes(kind ?? "")
      ? next_step.replace(/\.$/, () => `: \`${about.command}\``)
      : next_step;
  return h(
    "li",
    { class: severe ? "bad" : "warn" },
    icon("warning"),
    h(
      "div",
      {},
      path ? link(summary, path, isHost ? { host: about.queue } : {}) : h("strong", {}, summary),
      h("p.detail", {}, error && h("span.clamped", {}, error), since, prose(step)),
      kind === "HANDLER_PACED" && about.handler && closeCircuitButton("handler", about.handler),
    ),
  );
}
